package atomicdir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"testing"
)

// Callers may ignore the error for a removed directory, but never that of a failed sync.
func TestSyncDirTellsRemovedDirectoryFromFailure(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("Windows does not sync directories")
	}
	dir := t.TempDir()
	err := SyncDir(filepath.Join(dir, "removed"))
	if !errors.Is(err, ErrRemovedBeforeSync) || !errors.Is(err, fs.ErrNotExist) || errors.Is(err, ErrNotSynced) {
		t.Errorf("a removed directory gives %#v, want only ErrRemovedBeforeSync and fs.ErrNotExist", err)
	}

	file := filepath.Join(dir, "file")
	if err := os.WriteFile(file, nil, 0o666); err != nil {
		t.Fatal(err)
	}
	err = SyncDir(filepath.Join(file, "below"))
	if !errors.Is(err, ErrNotSynced) || errors.Is(err, ErrRemovedBeforeSync) {
		t.Errorf("a path below a file gives %#v, want only ErrNotSynced", err)
	}
}
