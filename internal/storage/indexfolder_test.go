package storage_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/storage"
)

// If the modification time of an indexed audio file changes, reading fails only if the file's content has also
// changed.
func TestIndexComparesContentWhenModTimeChanges(t *testing.T) {
	var none storage.Options
	const sound = "RIFF\x04\x00\x00\x00WAVE"
	dir := writeFiles(t, t.TempDir(), map[string]string{"a/0.wav": sound + "0", "b/1.wav": sound + "1"})
	file := writeIndex(t, dir, filepath.Join(t.TempDir(), "a.index"), none)
	rewrite := func(text string) {
		writeFiles(t, dir, map[string]string{"b/1.wav": text})
		if err := os.Chtimes(filepath.Join(dir, "b/1.wav"), time.Time{}, time.Unix(1e9, 0)); err != nil {
			t.Fatal(err)
		}
	}
	rewrite(sound + "1")
	checkSameContent(t, dir, none, none, file)
	rewrite(sound + "2")
	if _, err := summarizeDataset(t, file, none); err == nil || !strings.Contains(err.Error(), "1.wav") || !strings.Contains(err.Error(), "run shardfeed index again") {
		t.Errorf("modified 1.wav: got %v, want advice to rebuild the index", err)
	}
}
