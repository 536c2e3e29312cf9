//go:build unix && !solaris && !aix

package filelock

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

func tryLock(f *os.File, mode Mode) error {
	how := unix.LOCK_EX
	if mode == Shared {
		how = unix.LOCK_SH
	}
	switch err := unix.Flock(int(f.Fd()), how|unix.LOCK_NB); err {
	case nil:
		return nil
	case unix.EWOULDBLOCK:
		return ErrBusy
	default:
		return fmt.Errorf("%w: flock: %w", errors.ErrUnsupported, err)
	}
}

func open(name string, flag int) (*os.File, error) { return os.OpenFile(name, flag, 0o666) }

func existingFlag(mode Mode) int {
	const special = unix.O_NOFOLLOW | unix.O_NONBLOCK
	if mode == Shared {
		return os.O_RDONLY | special
	}
	return os.O_RDWR | special
}

func unlink(name string, _ func() error) error { return os.Remove(name) }
