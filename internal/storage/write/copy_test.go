package write_test

import (
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/write"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

// Writer.Copy preserves values, nulls, column kinds and class names.
func TestCopyPreservesRowsAndSchema(t *testing.T) {
	for _, path := range []string{
		"../testdata/huggingface/images", "../testdata/huggingface/tensors", "../testdata/huggingface/mixed", "../testdata/huggingface/nulls",
		"../format/testdata/images", "../format/testdata/idx", "../format/testdata/jsonl", "../format/testdata/table.parquet",
	} {
		opts := storage.Options{Nulls: true, Cache: t.TempDir()}
		if strings.HasSuffix(path, "nulls") {
			opts.Fill = map[string]float64{"list": 7, "pair": 7} // these columns have null list elements
		}
		from := storagetest.MustOpen(t, path, opts)
		rows := make([]int, from.Len())
		for i := range rows {
			rows[i] = (i*7 + 3) % len(rows) // rows may repeat
		}
		to := storagetest.MustOpen(t, storagetest.CopyRowsToShards(t, from, rows, 5), storage.Options{Nulls: true, Checksums: true})
		if !reflect.DeepEqual(to.Columns(), from.Columns()) {
			t.Errorf("%s: the columns are\n%+v, and were\n%+v", path, to.Columns(), from.Columns())
		}
		if to.Len() != len(rows) || to.Rows()[0] != min(5, len(rows)) {
			t.Errorf("%s: shards of %v rows", path, to.Rows())
		}
		for i, row := range rows {
			if got, want := storagetest.FormatRow(t, to, i, nil), storagetest.FormatRow(t, from, row, opts.Fill); got != want {
				t.Fatalf("%s: row %d is\n%s, want row %d:\n%s", path, i, got, row, want)
			}
		}
	}
}

// Writer.Copy preserves null list elements, so Options.Fill replaces the same elements in the copy as in the
// original.
func TestCopyPreservesNullListElements(t *testing.T) {
	const path = "../testdata/huggingface/nulls"
	from := storagetest.MustOpen(t, path, storage.Options{Nulls: true})
	rows := make([]int, 3*from.Len())
	for i := range rows {
		rows[i] = i % from.Len()
	}
	filled := storage.Options{Nulls: true, Fill: map[string]float64{"list": 77, "pair": 77}}
	original, copied := storagetest.MustOpen(t, path, filled), storagetest.MustOpen(t, storagetest.CopyRowsToShards(t, from, rows, 10), filled)
	for i, row := range rows {
		if got, want := storagetest.FormatRow(t, copied, i, nil), storagetest.FormatRow(t, original, row, nil); got != want {
			t.Fatalf("row %d is\n%s, want\n%s", i, got, want)
		}
	}
}

// If the sampling order has only one epoch, each decoded file is removed from the cache as soon as no remaining step
// needs it.
func TestSingleEpochOrderEvictsConsumedData(t *testing.T) {
	defer storagetest.SetMaxEagerBytes(0)()
	const parts, rows = 12, 100
	dir, cache := storagetest.WriteIDXFiles(t, slices.Repeat([]int{rows}, parts)...), t.TempDir()
	steps := func(epoch, skip int) iter.Seq[batch.Step] {
		return func(yield func(batch.Step) bool) {
			for i := skip; epoch == 0 && i < 2*parts; i++ {
				step := batch.Step{Index: i}
				for row := range rows / 2 {
					step.Samples = append(step.Samples, i*rows/2+row)
				}
				if !yield(step) {
					return
				}
			}
		}
	}
	table, err := storage.Open(dir, storage.Options{Cache: cache})
	if err != nil {
		t.Fatal(err)
	}
	if err := table.Follow(steps); err != nil {
		t.Fatal(err)
	}
	for step := range steps(0, 0) {
		storagetest.CheckIDXRows(t, table, step)
		for part := range parts {
			names, err := filepath.Glob(filepath.Join(cache, "*", fmt.Sprintf("%05d", part), "shards"))
			if err != nil || part < (step.Index+1)/2 && len(names) > 0 || part == step.Index/2 && step.Index%2 == 0 && len(names) == 0 {
				t.Fatalf("after step %d: part %d has cached shards %v (error %v); want finished parts evicted and the current part cached", step.Index, part, names, err)
			}
		}
	}
	if err := table.Close(); err != nil {
		t.Error(err)
	}
}

// Join concatenates the shards of its inputs in order, and can be rerun after a failed or a successful call. It
// rejects inputs with different schemas.
func TestJoin(t *testing.T) {
	from := storagetest.MustOpen(t, "../testdata/huggingface/images", storage.Options{})
	rows := make([]int, from.Len())
	for i := range rows {
		rows[i] = i
	}
	a, b := storagetest.CopyRowsToShards(t, from, rows[:10], 4), storagetest.CopyRowsToShards(t, from, rows[10:], 5)
	dir := filepath.Join(t.TempDir(), "joined")
	if err := write.Join(dir, a, filepath.Join(b, "missing")); !errors.Is(err, fs.ErrNotExist) {
		t.Fatalf("a table is missing: %v", err)
	}
	for range 2 {
		if err := write.Join(dir, a, b); err != nil {
			t.Fatal(err)
		}
		table := storagetest.MustOpen(t, dir, storage.Options{Checksums: true})
		if !slices.Equal(table.Rows(), []int{4, 4, 2, 5, 5, 4}) {
			t.Fatalf("shard sizes = %v, want [4 4 2 5 5 4]", table.Rows())
		}
		for _, row := range rows {
			if storagetest.FormatRow(t, table, row, nil) != storagetest.FormatRow(t, from, row, nil) {
				t.Fatalf("row %d differs", row)
			}
		}
	}
	if names, _ := filepath.Glob(filepath.Join(dir, ".*")); len(names) > 0 {
		t.Errorf("leftover temporary files: %v", names)
	}
	other := storagetest.CopyRowsToShards(t, storagetest.MustOpen(t, "../testdata/huggingface/tensors", storage.Options{}), rows[:3], 4)
	if err := write.Join(filepath.Join(t.TempDir(), "joined"), other, a); err == nil || !strings.Contains(err.Error(), "schema mismatch") {
		t.Errorf("tables with different columns: %v", err)
	}
}

// A glob or brace pattern can select several shard directories, and each directory is read only once. A missing shard
// or a mix of file formats is an error.
func TestOpenMultipleShardDirectories(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"a1", "a2", "b"} {
		if err := os.Rename(storagetest.NewImageTable(5).Write(t, 3, 0), filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("SHARDFEED_CACHE", filepath.Join(dir, "b", "part-00000.arrow", "none")) // the shards must be read without a cache
	for path, rows := range map[string]int{"{a1,b}": 10, "a*": 10, "a?": 10, "*": 15, "{b,b}": 5, "b/*": 5, "b*/part*": 5} {
		table := storagetest.MustOpen(t, filepath.Join(dir, path), storage.Options{})
		if got := table.Len(); got != rows {
			t.Errorf("%s: %d rows, want %d", path, got, rows)
		}
		table.Close()
	}
	if err := os.Remove(filepath.Join(dir, "a2", "part-00001.arrow")); err != nil {
		t.Fatal(err)
	}
	if _, err := storage.Open(filepath.Join(dir, "a*"), storage.Options{}); err == nil || !strings.Contains(err.Error(), "part-00001.arrow: file is missing") {
		t.Errorf("a shard is missing: %v", err)
	}
	if err := os.Remove(filepath.Join(dir, "b", "index.json")); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "b", "more.csv"), []byte("image,label\n1,2\n"), 0o666); err != nil {
		t.Fatal(err)
	}
	if _, err := storage.Open(filepath.Join(dir, "b"), storage.Options{}); err == nil || !strings.Contains(err.Error(), "more.csv (csv); select the files") {
		t.Errorf("a table in another format: %v", err)
	}
}

// Hive-style directory names, such as year=2025, add a partition column to the Arrow files inside them.
func TestHivePartitionsAddColumnToArrowFiles(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"year=2025", "year=2026"} {
		if err := os.Rename(storagetest.NewImageTable(5).Write(t, 3, 0), filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	for _, path := range []string{"", "year=*", "*/*.arrow", "{year=2025,year=2026}"} {
		table := storagetest.MustOpen(t, filepath.Join(dir, path), storage.Options{Cache: t.TempDir()})
		if c := table.Columns(); table.Len() != 10 || c[len(c)-1].Name != "year" {
			t.Errorf("%s: got %d rows with columns %v, want 10 rows with year as the last column", path, table.Len(), c)
		}
	}
}
