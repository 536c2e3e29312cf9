package atomicdir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
)

// ErrNotSynced matches the errors of [SyncDir], unless the directory no longer exists. The change that was to be synced
// is visible, but a power cut may undo it, so finding it afterwards is no reason to ignore the error.
var ErrNotSynced = errors.New("the directory was not synced")

// ErrRemovedBeforeSync matches the error of [SyncDir] if the directory no longer exists. From [WriteFile], it means
// that the file was written and visible before another process removed the directory.
var ErrRemovedBeforeSync = errors.New("the directory was removed before it was synced")

// syncError makes an error match kind, without changing its message.
type syncError struct {
	error
	kind error // ErrNotSynced or ErrRemovedBeforeSync
}

func (e syncError) Unwrap() []error { return []error{e.error, e.kind} }

// SyncDir writes the directory's entries to disk. It does nothing on a file system that cannot sync a directory, or on
// Windows, which has no documented call for that.
func SyncDir(name string) error {
	if runtime.GOOS == "windows" {
		return nil
	}
	d, err := os.Open(name)
	if err == nil {
		defer d.Close()
		err = disk.Sync(d)
	}
	switch {
	case err == nil, errors.Is(err, errors.ErrUnsupported), fault.Is(err, syscall.EINVAL), fault.Is(err, syscall.ENOTTY):
		return nil
	case errors.Is(err, fs.ErrNotExist):
		return syncError{err, ErrRemovedBeforeSync}
	}
	return syncError{err, ErrNotSynced}
}

// MkdirAll is like os.MkdirAll, but the new directories survive a power cut.
func MkdirAll(dir string) error {
	// Errors keep the caller's kind of slashes, which Clean and Dir would change on Windows.
	clean, parentOf := slashpath.Clean, slashpath.Dir
	if strings.ContainsRune(dir, filepath.Separator) {
		clean, parentOf = filepath.Clean, filepath.Dir
	}
	dir = clean(dir)
	parent := parentOf(dir)
	switch info, err := os.Stat(dir); {
	case err == nil && info.IsDir():
		return nil
	case fault.IsStorageFailure(err):
		return &fs.PathError{Op: "mkdir", Path: dir, Err: errors.Unwrap(err)}
	case parent == dir:
		return err
	}
	if err := MkdirAll(parent); err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o777); err != nil {
		return err
	}
	err := SyncDir(parent)
	if err == nil || errors.Is(err, fs.ErrPermission) && isWriteOnly(parent) {
		return nil
	}
	// A later call would otherwise find the directory, and not sync it. This fails if another process uses it already.
	os.Remove(dir)
	return err
}

// isWriteOnly reports whether dir, in which this process has created an entry, cannot be opened. Nobody can sync such a
// directory without more permissions.
func isWriteOnly(dir string) bool {
	d, err := os.Open(dir) // the caller has an error already
	if err == nil {
		d.Close()
	}
	return errors.Is(err, fs.ErrPermission)
}
