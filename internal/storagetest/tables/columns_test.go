package tables_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/cache"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

// writeParquetValues writes a Parquet file with the columns ID and V. Each value is in a separate row group.
func writeParquetValues[T any](t *testing.T, name string, values ...T) {
	t.Helper()
	type row struct {
		ID int64
		V  T
	}
	var rows []row
	for i, v := range values {
		rows = append(rows, row{int64(i), v})
	}
	if err := parquet.WriteFile(name, rows, parquet.MaxRowsPerRowGroup(1)); err != nil {
		t.Fatal(err)
	}
}

// When a file is decoded lazily, its column types are fixed at Open. A later row group with an incompatible shape
// makes Read fail, but only if the affected column is selected.
func TestLazyDecodingReportsTypeMismatchOnRead(t *testing.T) {
	defer storagetest.SetMaxEagerBytes(0)()
	defer func(old int64) { cache.MaxResolveBytes = old }(cache.MaxResolveBytes)
	cache.MaxResolveBytes = 0
	type item struct{ X []int64 }
	name, dir := filepath.Join(t.TempDir(), "a.parquet"), t.TempDir()
	writeParquetValues(t, name, []item{{[]int64{1, 2}}}, []item{{[]int64{3}}})
	table := storagetest.MustOpen(t, name, storage.Options{Cache: dir, Columns: []string{"ID"}})
	if got := storagetest.ReadInt64Column(t, table, "ID", 1, 0); !slices.Equal(got, []int64{1, 0}) || !slices.Equal(table.Rows(), []int{1, 1}) {
		t.Errorf("IDs = %v, shard sizes = %v; want [1 0] and [1 1]", got, table.Rows())
	}
	if _, err := storagetest.MustOpen(t, name, storage.Options{Cache: dir}).Read(t.Context(), batch.Step{Samples: []int{1}}); err == nil || !strings.Contains(err.Error(), `row group 1: column "V.X"`) {
		t.Errorf("with all columns: %v", err)
	}
}

func TestCategoryCodesAreConsistentAcrossSplits(t *testing.T) {
	defer storagetest.SetMaxEagerBytes(0)()
	for _, c := range []struct{ train, other, path, split string }{
		{"train.parquet", "test.parquet", "", "test"},
		{"train/0.parquet", "val/0.parquet", "val", ""},
		{"train/a_train.parquet", "dev/a_dev.parquet", "dev/a_dev.parquet", ""},
		{"train-00000-of-00001-ab.parquet", "test-00000-of-00001-cd.parquet", "test-00000-of-00001-cd.parquet", ""},
	} {
		dir := t.TempDir()
		for name, values := range map[string][]string{c.train: {"c", "a", "b"}, c.other: {"c", "b"}} {
			name = filepath.Join(dir, name)
			if err := os.MkdirAll(filepath.Dir(name), 0o777); err != nil {
				t.Fatal(err)
			}
			writeParquetValues(t, name, values...)
		}
		opts := storage.Options{Cache: t.TempDir(), Split: c.split, Types: map[string]string{"V": "category"}, Warn: func(s string) { t.Error(s) }}
		for range 2 { // the second iteration reads from the cache
			table := storagetest.MustOpen(t, filepath.Join(dir, c.path), opts)
			if got := fmt.Sprint(storagetest.ReadInt64Column(t, table, "V", 0, 1), table.Columns()[1].Classes); got != "[2 1] [a b c]" {
				t.Errorf("%s: codes and categories = %s, want [2 1] [a b c]", c.other, got)
			}
		}
	}
}
