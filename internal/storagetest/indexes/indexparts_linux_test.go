package indexes_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/storage"
)

// An index is built by two partial jobs. Between the jobs, each data file is replaced by a file with the same size
// and modification time, but fewer rows. The index must contain the new row counts.
func TestPartitionedIndexingDetectsReplacedFiles(t *testing.T) {
	data, file := t.TempDir(), filepath.Join(t.TempDir(), "a.index")
	for part, text := range []string{"n\n1\n2\n3\n4\n", "n\n100\n200\n"} {
		for _, name := range []string{"a.csv", "b.csv"} {
			name = filepath.Join(data, name)
			if err := os.WriteFile(name, []byte(text), 0o666); err != nil {
				t.Fatal(err)
			}
			if err := os.Chtimes(name, time.Unix(1, 0), time.Unix(1, 0)); err != nil {
				t.Fatal(err)
			}
		}
		opts := storage.IndexOptions{Options: storage.Options{Cache: t.TempDir()}, Part: part, Parts: 2}
		complete, err := storage.WriteIndex(data, file, opts)
		if err != nil || complete != (part == 1) {
			t.Fatalf("part %d: complete %t, error %v", part, complete, err)
		}
	}
	table, err := storage.Open(file, storage.Options{Cache: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer table.Close()
	if table.Len() != 4 {
		t.Errorf("the index has %d rows, and the files have 4", table.Len())
	}
}
