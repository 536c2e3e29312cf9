package index_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/shards/internal/histogram"
	"github.com/shardfeed/shardfeed/shards/internal/index"
)

// moved is the directory that the seeds claim to come from. Their files are found by the relative path.
const moved = "/no/such/directory/"

// addSeed indexes a data set in dir, and adds the JSON and the lengths of the index.
func addSeed(f *testing.F, dir, name string, lengths ...string) {
	file := filepath.Join(dir, "seed.index")
	opts := shards.IndexOptions{Options: shards.Options{Cache: f.TempDir(), Warn: func(string) {}}, Lengths: lengths}
	if _, err := shards.WriteIndex(filepath.Join(dir, name), file, opts); err != nil {
		f.Fatal(err)
	}
	defer os.Remove(file)
	x, err := index.ReadFile(file)
	if err != nil {
		f.Fatal(err)
	}
	x.Files.Base = moved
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
	if err := read(f, dir, index.Forge(text, tail), false); err != nil {
		f.Fatalf("the seed of %s doesn't reach the rows: %v", name, err)
	}
	f.Add(text, tail, false)
	f.Add(text, tail, true)
}

// read opens an index in dir, and reads its stored lengths and its first and last row. It follows
// no index out of dir.
func read(tb testing.TB, dir string, content []byte, whole bool) error {
	file := filepath.Join(dir, "forged.index")
	if err := os.WriteFile(file, content, 0o666); err != nil {
		tb.Fatal(err)
	}
	x, err := index.ReadFile(file)
	if err != nil || x.Files.Base != moved || !filepath.IsLocal(x.Files.Relative) {
		return err
	}
	table, err := shards.Open(file, shards.Options{Cache: tb.TempDir(), Nulls: true, Whole: whole, Warn: func(string) {}})
	if err != nil {
		return err
	}
	defer table.Close()
	for _, c := range table.Columns() {
		if counts, _ := table.StoredLengths(tb.Context(), c.Name); counts != nil {
			_, _ = counts(0) // it must not panic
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

// An index with right checksums and any content gives rows or an error.
func FuzzOpen(f *testing.F) {
	dir := f.TempDir()
	if err := os.CopyFS(dir, os.DirFS("../format/testdata")); err != nil {
		f.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "lists.jsonl"), []byte("{\"ids\": [1]}\n{\"ids\": [2, 3]}\n"), 0o666); err != nil {
		f.Fatal(err)
	}
	addSeed(f, dir, "lists.jsonl", "ids")
	for _, name := range []string{
		"arrays.npz", "csv", "datasets.parquet", "described/csv", "idx", "images", "jsonl", "mds/zstd", "npy", "table.feather",
		"tfrecord", "webdataset",
	} {
		addSeed(f, dir, name)
	}
	f.Fuzz(func(t *testing.T, text, lengths []byte, whole bool) {
		_ = read(t, dir, index.Forge(text, lengths), whole)
	})
}
