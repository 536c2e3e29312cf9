package disk

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/windows"
)

func TestOperationsWaitForOpenFile(t *testing.T) {
	for what, operation := range map[string]func(dir, file string) error{
		"renaming its directory": func(dir, _ string) error { return Rename(dir, dir+"-renamed") },
		"removing its directory": func(dir, _ string) error { return RemoveAll(dir) },
		"removing it":            func(_, file string) error { return Remove(file) },
	} {
		synctest.Test(t, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "dir")
			file := filepath.Join(dir, "file")
			if err := os.Mkdir(dir, 0o777); err != nil {
				t.Fatal(err)
			}
			f, err := os.Create(file)
			if err != nil {
				t.Fatal(err)
			}
			if err := operation(dir, file); !MayBeInUse(err) {
				t.Errorf("%s while the file stays open returned %v, want an error that says that it is in use", what, err)
			}
			time.AfterFunc(inUseTimeout/2, func() { f.Close() })
			if err := operation(dir, file); err != nil {
				t.Errorf("%s while the file is open for a moment: %v", what, err)
			}
			if _, err := os.Stat(file); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("after %s, the file still exists (error: %v)", what, err)
			}
		})
	}
}

// Lock files are opened in a way that allows their deletion. The directory may still not be empty until they are closed.
func TestRemoveAllWaitsUntilDeletedFileIsClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		const shareAll = windows.FILE_SHARE_READ | windows.FILE_SHARE_WRITE | windows.FILE_SHARE_DELETE
		f, err := CreateFile(filepath.Join(dir, "lock"), windows.GENERIC_READ, shareAll, windows.OPEN_ALWAYS)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		defer time.AfterFunc(inUseTimeout/2, func() { f.Close() }).Stop()
		if err := RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
}
