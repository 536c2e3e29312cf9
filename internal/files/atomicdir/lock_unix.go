//go:build unix && !solaris && !aix

package atomicdir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// canLock indicates whether the platform supports file locks.
const canLock = true

// lock opens and locks the lock file in dir. flag is 0 or os.O_CREATE. The file is opened for writing, as NFS
// requires for locking. With os.O_CREATE, a lack of lock support is not an error, because no other process can lock
// the file either.
func lock(dir string, flag int) (*os.File, error) {
	f, err := os.OpenFile(filepath.Join(dir, lockName), os.O_RDWR|flag, 0o666)
	if err != nil {
		return nil, err
	}
	if err := flock(f); err != nil && !(flag != 0 && errors.Is(err, errors.ErrUnsupported)) {
		f.Close()
		return nil, err
	}
	return f, nil
}

// flock locks an open file until it is closed. Tests replace it.
var flock = func(f *os.File) error {
	switch err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err {
	case nil:
		return nil
	case unix.EWOULDBLOCK:
		return ErrBusy
	default:
		return fmt.Errorf("%w: flock: %w", errors.ErrUnsupported, err)
	}
}

// SyncDir writes the directory's entries to disk.
func SyncDir(name string) error {
	d, err := os.Open(name)
	if err != nil {
		return err
	}
	defer d.Close()
	return d.Sync()
}
