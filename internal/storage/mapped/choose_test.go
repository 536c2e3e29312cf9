package mapped

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
)

// Open must reject files whose packed columns are at different offsets within a row. A table uses the first file's
// offsets for all files, so it would otherwise swap values between columns.
func TestMismatchedPackedOffsetsAreRejected(t *testing.T) {
	x, y := batch.Values("x", []int64{1}), batch.Values("y", []int64{2})
	files := Files{Indexes: manifest.NewSet()}
	for _, columns := range [][]batch.Column{{x, y}, {y, x}} {
		dir := t.TempDir()
		w, err := Create(dir, WriterConfig{Volatile: true, Pack: true})
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(w.Write(columns, nil), w.Close()); err != nil {
			t.Fatal(err)
		}
		files.Names = append(files.Names, filepath.Join(dir, ShardName(0)))
	}
	opts := Options{Alloc: batch.Heap}
	opts.Columns = []string{"x", "y"}
	table, err := Open(t.Context(), files, opts)
	if err == nil {
		table.Close()
	}
	if want := "have different row layouts"; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got the error %v, want %q", err, want)
	}
}
