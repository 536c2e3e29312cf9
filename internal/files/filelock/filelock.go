// Package filelock provides advisory file locks that behave like flock on Linux, macOS and Windows. A lock belongs
// to an open file. It ends when that file is closed or its process exits, and it never blocks reads or writes.
package filelock

import (
	"errors"
	"os"
)

// ErrBusy indicates that another process holds the lock.
var ErrBusy = errors.New("the lock is held by another process")

// Mode is the kind of a lock.
type Mode int

// Any number of shared locks can be held on a file, or one exclusive lock.
const (
	Shared Mode = iota
	Exclusive
)

// TryLock locks f without waiting. It returns ErrBusy if there is a conflicting lock, and an error that wraps
// errors.ErrUnsupported if the file system does not support locks.
func TryLock(f *os.File, mode Mode) error { return tryLock(f, mode) }

// Open opens a lock file, so that it can be passed to Unlink while it is open. flag is os.O_RDONLY or os.O_RDWR,
// optionally with os.O_CREATE. NFS grants an exclusive lock only with os.O_RDWR.
func Open(name string, flag int) (*os.File, error) { return open(name, flag) }

// OpenExisting opens the named file, so that it can be locked in the given mode. It does not follow a symbolic link or
// wait for a named pipe.
func OpenExisting(name string, mode Mode) (*os.File, error) { return open(name, existingFlag(mode)) }

// TryLockExisting calls OpenExisting, and locks the file without waiting, until release is called. release is never nil.
func TryLockExisting(name string, mode Mode) (release func(), err error) {
	f, err := OpenExisting(name, mode)
	if err != nil {
		return func() {}, err
	}
	return func() { f.Close() }, tryLock(f, mode)
}

// Unlink removes a lock file from its directory while it is still open and locked. The directory can then be renamed
// or removed. If that is impossible while the file is open, Unlink first calls closeFile.
func Unlink(name string, closeFile func() error) error { return unlink(name, closeFile) }
