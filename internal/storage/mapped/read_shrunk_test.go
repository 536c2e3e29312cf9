package mapped

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
)

func TestShrunkenRowsReturnAnError(t *testing.T) {
	dir := t.TempDir()
	w, err := Create(dir, WriterConfig{Volatile: true})
	if err != nil {
		t.Fatal(err)
	}
	err = errors.Join(w.Write([]batch.Column{batch.Ragged("x", [][]int64{{1, 2}})}, nil), w.Close())
	if err != nil {
		t.Fatal(err)
	}
	var opts Options
	table, err := Open(t.Context(), Files{Names: []string{filepath.Join(dir, ShardName(0))}, Indexes: manifest.NewSet()}, opts)
	if err != nil {
		t.Fatal(err)
	}
	defer table.Close()
	layout, err := batch.NewLayout(table.fields, 1, 3) // as if the row had 3 items when it was measured
	if err != nil {
		t.Fatal(err)
	}
	b, err := batch.New(batch.Step{Samples: []int{0}}, layout, table.opts.Alloc)
	if err != nil {
		t.Fatal(err)
	}
	defer b.Release()
	r := batchReader{Table: table, directColumns: table.directColumns, gather: &table.gather}
	if err := r.copyRows(t.Context(), b); err == nil || !strings.Contains(err.Error(), "was modified") {
		t.Errorf("got %v, want an error about a modified file", err)
	}
}
