package mapped

import (
	"errors"
	"path/filepath"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
)

func TestMatrixNullsKeepTheirPositions(t *testing.T) {
	dir := t.TempDir()
	w, err := Create(dir, WriterConfig{Volatile: true})
	if err != nil {
		t.Fatal(err)
	}
	pair := batch.Values("b", []int64{2, 0})
	pair.Rows, pair.Shape = 1, []int{2}
	columns := []batch.Column{batch.Values("a", []int64{1}), pair}
	err = errors.Join(w.Write(columns, []ipcfile.Null{{}, {Values: []bool{false, true}}}), w.Close())
	if err != nil {
		t.Fatal(err)
	}
	var opts Options
	opts.Nulls, opts.Matrices = true, map[string][]string{"m": {"a", "b"}}
	table, err := Open(t.Context(), Files{Names: []string{filepath.Join(dir, ShardName(0))}, Indexes: manifest.NewSet()}, opts)
	if err != nil {
		t.Fatal(err)
	}
	defer table.Close()
	b, nulls, err := table.ReadNulls(t.Context(), batch.Step{Samples: []int{0}})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Release()
	if want := []bool{false, false, true}; !slices.Equal(nulls[0].Values, want) {
		t.Errorf("got mask %v, want %v", nulls[0].Values, want)
	}
}
