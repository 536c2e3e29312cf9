package filelock

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"

	"golang.org/x/sys/windows"

	"github.com/shardfeed/shardfeed/internal/files/disk"
)

// tryLock locks one byte far beyond the end of the file, because Windows denies reads and writes of locked bytes.
func tryLock(f *os.File, mode Mode) error {
	flags := uint32(windows.LOCKFILE_FAIL_IMMEDIATELY)
	if mode == Exclusive {
		flags |= windows.LOCKFILE_EXCLUSIVE_LOCK
	}
	switch err := windows.LockFileEx(windows.Handle(f.Fd()), flags, 0, 1, 0, &windows.Overlapped{OffsetHigh: 1 << 30}); err {
	case nil:
		return nil
	case windows.ERROR_LOCK_VIOLATION:
		return ErrBusy
	default:
		return fmt.Errorf("%w: LockFileEx: %w", errors.ErrUnsupported, err)
	}
}

// open differs from os.OpenFile in allowing the file to be renamed and deleted while it is open.
func open(name string, flag int) (*os.File, error) {
	access, creation := uint32(windows.GENERIC_READ), uint32(windows.OPEN_EXISTING)
	if flag&os.O_RDWR != 0 {
		access |= windows.GENERIC_WRITE
	}
	if flag&os.O_CREATE != 0 {
		creation = windows.OPEN_ALWAYS
	}
	return disk.CreateFile(name, access, windows.FILE_SHARE_READ|windows.FILE_SHARE_WRITE|windows.FILE_SHARE_DELETE, creation)
}

// existingFlag asks for no write access, which would keep disk.RemoveFiles from deleting the locked file.
func existingFlag(Mode) int { return os.O_RDONLY }

// unlink first moves the file to the parent of its directory. A deleted file may keep its name until it is closed,
// and Windows cannot rename or remove a directory that contains an open file.
func unlink(name string, closeFile func() error) error {
	outside := filepath.Join(name, "..", "..", fmt.Sprintf(".new-%x", rand.Uint64())) // matches atomicdir.TempFile
	// The parent may accept directories but no files, as C:\ does for a user who is not elevated. disk.Rename would
	// take that denial for a file in use, and retry.
	err := os.Rename(name, outside)
	if errors.Is(err, windows.ERROR_SHARING_VIOLATION) {
		err = disk.Rename(name, outside) // if this fails too, the file is removed in place
	}
	if err == nil {
		return disk.Remove(outside)
	}
	return errors.Join(closeFile(), disk.Remove(name))
}
