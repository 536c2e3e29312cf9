package indexes_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/columns/histogram"
	"github.com/shardfeed/shardfeed/internal/storage/index"
)

// missingBaseDir is the base directory recorded in the seed indexes. It does not exist, so their data files are
// located by relative path.
const missingBaseDir = "/no/such/directory/"

// addIndexSeed builds an index for the dataset dir/name, and adds the index's JSON and length histograms to the seed
// corpus. lengths lists the columns that get a histogram.
func addIndexSeed(f *testing.F, dir, name string, lengths ...string) {
	file := filepath.Join(dir, "seed.index")
	opts := storage.IndexOptions{Options: storage.Options{Cache: f.TempDir(), Warn: func(string) {}}, Lengths: lengths}
	if _, err := storage.WriteIndex(filepath.Join(dir, name), file, opts); err != nil {
		f.Fatal(err)
	}
	defer os.Remove(file)
	x, err := index.ReadFile(file)
	if err != nil {
		f.Fatal(err)
	}
	x.Files.Base = missingBaseDir
	text, err := json.Marshal(x)
	if err != nil {
		f.Fatal(err)
	}
	var tail []byte
	if len(lengths) > 0 {
		counts := histogram.Encode(map[int]int{1: 1, 2: 1})
		tail = histogram.Format([]histogram.Shard{{Rows: 2, Columns: map[string]histogram.Counts{lengths[0]: counts}}})
		tail = tail[:len(tail)-4]
	}
	if err := readThroughIndex(f, dir, index.Forge(text, tail), false); err != nil {
		f.Fatalf("the seed of %s doesn't reach the rows: %v", name, err)
	}
	f.Add(text, tail, false)
	f.Add(text, tail, true)
}

// readThroughIndex writes content to an index file in dir, opens it as a table, and reads the length histograms and
// the first and last rows. It skips an index that refers to files outside dir.
func readThroughIndex(tb testing.TB, dir string, content []byte, whole bool) error {
	file := filepath.Join(dir, "forged.index")
	if err := os.WriteFile(file, content, 0o666); err != nil {
		tb.Fatal(err)
	}
	x, err := index.ReadFile(file)
	if err != nil || x.Files.Base != missingBaseDir || !filepath.IsLocal(x.Files.Relative) {
		return err
	}
	table, err := storage.Open(file, storage.Options{Cache: tb.TempDir(), Nulls: true, Whole: whole, Warn: func(string) {}})
	if err != nil {
		return err
	}
	defer table.Close()
	for _, c := range table.Columns() {
		if counts, _ := table.StoredLengths(tb.Context(), c.Name); counts != nil {
			_, _ = counts(0) // must not panic
		}
	}
	if table.Len() == 0 {
		return nil
	}
	b, err := table.Read(tb.Context(), batch.Step{Samples: []int{0, table.Len() - 1}})
	if err == nil {
		b.Release()
	}
	return err
}

// FuzzOpenIndex checks that opening and reading an index with valid checksums but arbitrary content does not panic.
func FuzzOpenIndex(f *testing.F) {
	dir := f.TempDir()
	if err := os.CopyFS(dir, os.DirFS("../../storage/format/testdata")); err != nil {
		f.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "lists.jsonl"), []byte("{\"ids\": [1]}\n{\"ids\": [2, 3]}\n"), 0o666); err != nil {
		f.Fatal(err)
	}
	addIndexSeed(f, dir, "lists.jsonl", "ids")
	for _, name := range []string{
		"arrays.npz", "csv", "datasets.parquet", "described/csv", "idx", "images", "jsonl", "mds/zstd", "npy", "table.feather",
		"tfrecord", "webdataset",
	} {
		addIndexSeed(f, dir, name)
	}
	f.Fuzz(func(t *testing.T, text, lengths []byte, whole bool) {
		_ = readThroughIndex(t, dir, index.Forge(text, lengths), whole)
	})
}
