package mapped

import (
	"errors"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strconv"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestCountingWriterPredictsShardSizes(t *testing.T) {
	dir, cfg := t.TempDir(), WriterConfig{Volatile: true, RowsPerShard: 30_000}
	w, err := Create(dir, cfg)
	if err != nil {
		t.Fatal(err)
	}
	counter := NewCountingWriter(cfg)
	for _, n := range []int{20_000, 20_000, 50_000, 7} { // a large block is not split across shards
		rows := []batch.Column{batch.Values("x", make([]int64, n))}
		err = errors.Join(err, w.Write(rows, nil), counter.Write(rows, nil))
	}
	if err := errors.Join(err, w.Close()); err != nil {
		t.Fatal(err)
	}
	written, err := manifest.Read(dir)
	if err != nil {
		t.Fatal(err)
	}
	if got := counter.Rows(); len(got) != 3 || !slices.EqualFunc(got, written.Shards, func(n int, s manifest.Shard) bool { return n == s.Rows }) {
		t.Errorf("predicted shard sizes %v, want three that match the written shards %v", got, written.Shards)
	}
}

func TestWriteJoinedUsesSameShardBoundariesAsWrite(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for _, columns := range []int{2, wideTableColumns} {
		rowsOf := func(n int) []batch.Column {
			all := []batch.Column{batch.Ragged("text", slices.Repeat([][]byte{[]byte("abc")}, n))}
			values := make([]int64, n*wideTableColumns/columns)
			for i := 1; i < columns; i++ {
				all = append(all, batch.Values(strconv.Itoa(i), values, wideTableColumns/columns))
			}
			return all
		}
		cfg := WriterConfig{Volatile: true, RowsPerShard: 150}
		single, joined := NewCountingWriter(cfg), NewCountingWriter(cfg)
		for range 12 {
			var ends []int
			rows := 0
			for range 1 + random.IntN(4) {
				n := 1 + random.IntN(100) // only the smaller blocks can be split across shards
				rows += n
				ends = append(ends, rows)
				if err := single.Write(rowsOf(n), nil); err != nil {
					t.Fatal(err)
				}
			}
			if err := joined.WriteJoined(rowsOf(rows), nil, ends); err != nil {
				t.Fatal(err)
			}
		}
		if got, want := joined.Rows(), single.Rows(); !slices.Equal(got, want) || len(want) < 5 {
			t.Errorf("%d columns: the shards have %v rows, want %v", columns, got, want)
		}
	}
}

func TestWriteJoinedPreservesValuesAndNullsAcrossShards(t *testing.T) {
	dir := t.TempDir()
	w, err := Create(dir, WriterConfig{Volatile: true, RowsPerShard: 4})
	if err != nil {
		t.Fatal(err)
	}
	null := []ipcfile.Null{{Rows: []bool{false, true, false, false, false, true}}}
	err = w.WriteJoined([]batch.Column{batch.Values("x", []int64{1, 0, 3, 4, 5, 0})}, null, []int{3, 6})
	if err := errors.Join(err, w.Close()); err != nil {
		t.Fatal(err)
	}
	opts := Options{}
	opts.Nulls = true
	table, err := Open(t.Context(), Files{Names: []string{filepath.Join(dir, ShardName(0)), filepath.Join(dir, ShardName(1))}, Indexes: manifest.NewSet()}, opts)
	if err != nil {
		t.Fatal(err)
	}
	defer table.Close()
	b, gotNull, err := table.ReadNulls(t.Context(), batch.Step{Samples: []int{0, 1, 2, 3, 4, 5}})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Release()
	if got := batch.View[int64](b.Column("x")); !slices.Equal(got, []int64{1, 0, 3, 4, 5, 0}) || !slices.Equal(gotNull[0].Rows, null[0].Rows) {
		t.Errorf("got %v with the nulls %v", got, gotNull)
	}
}
