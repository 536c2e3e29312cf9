package write_test

import (
	"path/filepath"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

// Writer.Copy opens the files a second time for their original values. Closing the table must release those too.
func TestCloseReleasesTheOriginalValues(t *testing.T) {
	dir, cache := storagetest.InDirectory(t, storagetest.Tree{"a.jsonl": `{"o":{"a":1}}` + "\n"}), t.TempDir()
	table, err := storage.Open(filepath.Join(dir, "a.jsonl"), storage.Options{Cache: cache})
	if err != nil {
		t.Fatal(err)
	}
	storagetest.CopyRowsToShards(t, table, []int{0}, 1)
	if err := table.Close(); err != nil {
		t.Fatal(err)
	}
	if open := storagetest.OpenFilesUnder(t, cache); len(open) > 0 {
		t.Errorf("still open after Close: %q", open)
	}
}
