package write

import (
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/parquet-go/parquet-go"

	"github.com/shardfeed/shardfeed/internal/storage"
)

// The types that are read from the schema alone are those that DeclaredInFiles finds, also if a directory's name adds
// a column that the schema lacks.
func TestDeclaredForColumnsMatchesDeclaredInFiles(t *testing.T) {
	type row struct {
		Score float64
		ID    [16]byte `parquet:",uuid"`
		Boxes []struct{ X, Y float32 }
	}
	for _, subdir := range []string{"", "day=7"} {
		dir := t.TempDir()
		if err := os.MkdirAll(filepath.Join(dir, subdir), 0o777); err != nil {
			t.Fatal(err)
		}
		if err := parquet.WriteFile(filepath.Join(dir, subdir, "rows.parquet"), make([]row, 3)); err != nil {
			t.Fatal(err)
		}
		opts := storage.Options{Whole: true, Nulls: true, Cache: t.TempDir()}
		table, err := storage.Open(dir, opts)
		if err != nil {
			t.Fatal(err)
		}
		got, want := declaredForColumns(dir, opts, table.Columns()), DeclaredInFiles(dir, opts)
		if len(want) < 3 || !reflect.DeepEqual(got, want) {
			t.Errorf("in directory %q: got types %+v, want %+v", subdir, got, want)
		}
		if err := table.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
