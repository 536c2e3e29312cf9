package indexes_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

func TestIndexStoresSequenceLengths(t *testing.T) {
	defer storagetest.SetMinJoinedChunks(2)()
	defer storagetest.SetMaxEagerBytes(0)()
	lines := storagetest.WriteTextFiles(t, ".jsonl", "{\"tokens\":[1,2]}\n{\"tokens\":[3,4]}\n", "{\"tokens\":[]}\n", "{\"x\":1}\n", "{\"tokens\":null}\n{\"tokens\":[5,6,7]}\n", "{\"tokens\":[8]}\n")
	tokens := storagetest.WriteFiles(t, t.TempDir(), map[string]string{"train.bin": "\x01\x01\x02\x01\x07\x00\x03\x01\x07\x00"})
	own := storagetest.NewRaggedTable(50).Write(t, 20, 0)
	for _, c := range []struct {
		data    string
		lengths []string
		opts    storage.Options
	}{
		{data: writeTokenFiles(t), lengths: []string{"tokens"}},
		{lines, []string{"tokens"}, storage.Options{Split: "*"}},
		{tokens, []string{"tokens"}, storage.Options{Documents: true, EndOfText: 7}},
		{data: own},
		{data: own, lengths: []string{"boxes"}},
	} {
		for _, parts := range []int{1, 2} {
			file := filepath.Join(t.TempDir(), "index")
			for part := range parts {
				if _, err := storage.WriteIndex(c.data, file, storage.IndexOptions{Options: storagetest.QuietOptions(t, c.opts), Part: part, Parts: parts, Lengths: c.lengths}); err != nil {
					t.Fatal(err)
				}
			}
			s := storagetest.MustOpen(t, file, storagetest.QuietOptions(t, storage.Options{Nulls: true}))
			for _, column := range append(c.lengths, "tokens") {
				checkStoredLengths(t, s, column)
			}
		}
	}
	_, err := storage.WriteIndex(lines, filepath.Join(t.TempDir(), "index"), storage.IndexOptions{Options: storagetest.QuietOptions(t, storage.Options{Split: "*"}), Lengths: []string{"x"}})
	if err == nil || !strings.Contains(err.Error(), `one of ["tokens"]`) {
		t.Errorf("lengths of numbers: got %v", err)
	}
}

// With an index, Version and StoredLengths work without the data files. Indexing different data changes the version,
// and corrupt sequence lengths make Open fail.
func TestIndexProvidesVersionAndSequenceLengths(t *testing.T) {
	defer storagetest.SetMaxEagerBytes(0)()
	dir, file := storagetest.NewRaggedTable(50).Write(t, 20, 0), filepath.Join(t.TempDir(), "index")
	opened := func() *storage.Table {
		return storagetest.MustOpen(t, file, storagetest.QuietOptions(t, storage.Options{}))
	}
	storagetest.WriteIndex(t, dir, file, storage.Options{})
	before := opened().Version()
	if err := os.RemoveAll(dir); err != nil {
		t.Fatal(err)
	}
	if counts, err := opened().StoredLengths(t.Context(), "tokens"); counts == nil || opened().Version() != before {
		t.Errorf("without the data files, there is another version or no counts: %v", err)
	}
	if err := os.Rename(storagetest.NewRaggedTable(51).Write(t, 20, 0), dir); err != nil {
		t.Fatal(err)
	}
	if storagetest.WriteIndex(t, dir, file, storage.Options{}); opened().Version() == before {
		t.Error("Version did not change after different data was indexed")
	}
	storagetest.ReplaceInFile(t, file, []byte("lengths 1\n\x14"), []byte("lengths 1\n\x15"))
	if _, err := storage.Open(file, storagetest.QuietOptions(t, storage.Options{})); err == nil || !strings.Contains(err.Error(), "the index is corrupt") {
		t.Errorf("damaged lengths: got %v", err)
	}
}
