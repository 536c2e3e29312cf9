package indexes_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

// If the modification time of an indexed audio file changes, reading fails only if the file's content has also
// changed.
func TestIndexComparesContentWhenModTimeChanges(t *testing.T) {
	var none storage.Options
	const sound = "RIFF\x04\x00\x00\x00WAVE"
	dir := storagetest.WriteFiles(t, t.TempDir(), map[string]string{"a/0.wav": sound + "0", "b/1.wav": sound + "1"})
	file := storagetest.WriteIndex(t, dir, filepath.Join(t.TempDir(), "a.index"), none)
	rewrite := func(text string) {
		storagetest.WriteFiles(t, dir, map[string]string{"b/1.wav": text})
		if err := os.Chtimes(filepath.Join(dir, "b/1.wav"), time.Time{}, time.Unix(1e9, 0)); err != nil {
			t.Fatal(err)
		}
	}
	rewrite(sound + "1")
	storagetest.CheckSameContent(t, dir, none, none, file)
	rewrite(sound + "2")
	if _, err := storagetest.SummarizeDataset(t, file, none); err == nil || !strings.Contains(err.Error(), "1.wav") || !strings.Contains(err.Error(), "run shardfeed index again") {
		t.Errorf("modified 1.wav: got %v, want advice to rebuild the index", err)
	}
}
