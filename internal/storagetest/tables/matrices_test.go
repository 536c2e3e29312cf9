package tables_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/index"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

// downgradeIndex rewrites an index file in the format of v0.5.0, and returns its path.
func downgradeIndex(t *testing.T, file string) string {
	x, err := index.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	x.Flat.Columns[0].Keys = nil
	x.Warnings = nil
	if x.Whole != nil {
		x.Whole.Columns[0].Keys = nil
	}
	content, err := x.Encode()
	if err == nil {
		err = os.WriteFile(file, content, 0o666)
	}
	if err != nil {
		t.Fatal(err)
	}
	return file
}

// The columns of a feature matrix follow the order of the JSON keys, even if a key's first value is null.
func TestMatrixColumnsFollowJSONKeyOrder(t *testing.T) {
	for _, files := range [][]string{
		{`{"a":null,"b":2,"c":3}`, `{"a":1,"b":2,"c":3}`},
		{`{"m":null,"c":3}`, `{"m":{"a":null,"b":2},"c":3}`, `{"m":{"a":1,"b":2},"c":3}`},
	} {
		dir := storagetest.WriteTextFiles(t, ".jsonl", files...)
		indexed := func() string {
			return storagetest.WriteIndex(t, dir, filepath.Join(t.TempDir(), "x.index"), storage.Options{})
		}
		released := downgradeIndex(t, indexed())
		opts := storage.Options{Cache: t.TempDir(), Matrices: map[string][]string{"x": nil}, Fill: map[string]float64{"*": 0}}
		for _, path := range []string{dir, dir, indexed(), released, released} {
			heard := ""
			opts.Warn = func(message string) { heard += message }
			b, err := storagetest.MustOpen(t, path, opts).Read(t.Context(), batch.Step{Samples: []int{len(files) - 1}})
			if err != nil {
				t.Fatal(err)
			}
			if got := batch.Append[int64](nil, b.Column("x")); !slices.Equal(got, []int64{1, 2, 3}) || strings.Contains(heard, "matrix") {
				t.Errorf("%s has the row %v and the warning %q, want 1 2 3 and none about the matrix", path, got, heard)
			}
			b.Release()
		}
	}
}
