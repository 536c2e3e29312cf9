package mapped

import (
	"errors"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/internal/manifest"
)

func TestCounterCutsLikeAWriter(t *testing.T) {
	dir, cfg := t.TempDir(), WriterConfig{Volatile: true, RowsPerShard: 30_000}
	w, err := Create(dir, cfg)
	if err != nil {
		t.Fatal(err)
	}
	counter := Counter(cfg)
	for _, n := range []int{20_000, 20_000, 50_000, 7} { // a large block stays in one shard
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
		t.Errorf("it has counted %v, and written %v", got, written.Shards)
	}
}
