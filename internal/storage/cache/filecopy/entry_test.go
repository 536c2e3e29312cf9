package filecopy

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage/source"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

const (
	fileSize   = 100_000
	cacheLimit = fileSize * 3 / 2
)

// writeFile writes a file that consists of fileSize copies of letter, and returns a cache entry for it along with the
// file. The cache size limit allows only one file of this size.
func writeFile(t *testing.T, cache, name, letter string) (*Entry, source.File) {
	t.Helper()
	if err := os.WriteFile(name, []byte(strings.Repeat(letter, fileSize)), 0o666); err != nil {
		t.Fatal(err)
	}
	files, err := source.List(t.Context(), name)
	if err != nil {
		t.Fatal(err)
	}
	return New(name, files, cache, cacheLimit), files[0]
}

// readFirstLetter returns the first byte of the cached copy of f, or "no copy" if there is none.
func readFirstLetter(t *testing.T, open source.CopyOpener, f source.File) string {
	t.Helper()
	if open == nil {
		return "no copy"
	}
	file := open(t.Context(), f)
	if file == nil {
		return "no copy"
	}
	defer file.Close()
	letter, err := io.ReadAll(io.LimitReader(file, 1))
	if err != nil {
		t.Fatal(err)
	}
	return string(letter)
}

func TestCopiesAreEvictedOnlyAfterClose(t *testing.T) {
	cache, folder := t.TempDir(), t.TempDir()
	first, a := writeFile(t, cache, filepath.Join(folder, "a"), "a")
	if got := readFirstLetter(t, first.CopyOnDemand(t.Context(), fileSize), a); got != "a" {
		t.Fatalf("the first file gives %q", got)
	}
	second, b := writeFile(t, cache, filepath.Join(folder, "b"), "b")
	if got := readFirstLetter(t, second.CopyOnDemand(t.Context(), fileSize), b); got != "no copy" {
		t.Errorf("while the cache is full, the second file gives %q", got)
	}
	second.Close()
	first.Close()
	second = New(b.Name, []source.File{b}, cache, cacheLimit)
	defer second.Close()
	if got := readFirstLetter(t, second.CopyOnDemand(t.Context(), fileSize), b); got != "b" {
		t.Errorf("after the first entry was closed, the second file gives %q", got)
	}
}

func TestRemoveIfUnusedKeepsFilesUsedByAnotherRank(t *testing.T) {
	cache := t.TempDir()
	running, f := writeFile(t, cache, filepath.Join(t.TempDir(), "a"), "a")
	readFirstLetter(t, running.CopyOnDemand(t.Context(), fileSize), f)
	starting := New(f.Name, []source.File{f}, cache, cacheLimit)
	starting.RemoveIfUnused()
	if got := readFirstLetter(t, starting.Open, f); got != "a" {
		t.Errorf("while another rank has the entry open, the file gives %q", got)
	}
	running.Close()
	starting.RemoveIfUnused()
	if got := readFirstLetter(t, starting.Open, f); got != "no copy" {
		t.Errorf("after the run has ended, the file gives %q", got)
	}
}
