package atomicdir

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/filelock"
)

// lockName is the name of the lock file in a directory. The file's content identifies the process that holds the
// lock.
const lockName = ".lock"

// lockTimeout is how long Lock waits for another process, because a killed process
// keeps its locks until its memory is freed. Tests change it.
var lockTimeout = 2 * time.Second

// flock locks an open file until it is closed. Tests replace it.
var flock = func(f *os.File) error { return filelock.TryLock(f, filelock.Exclusive) }

var errReplaced = errors.New("the lock file was replaced by another process")

// locks tracks the lock files that this process holds. On Unix, its mutex is never held during file system calls,
// because one hung mount would then block locking on all other mounts.
var locks = struct {
	sync.Mutex
	files map[*os.File]fs.FileInfo
}{files: map[*os.File]fs.FileInfo{}}

// Lock locks dir until Unlock is called or the process exits, even if it is killed. Child processes do not inherit
// the lock. If this process already holds the lock, Lock does nothing.
//
// If another process holds the lock, the error identifies that process. If the file system does not support locks,
// the error wraps errors.ErrUnsupported.
func Lock(dir string) error {
	for began := time.Now(); ; time.Sleep(20 * time.Millisecond) {
		if err := TryLock(dir); !errors.Is(err, ErrBusy) || time.Since(began) >= lockTimeout {
			return err
		}
	}
}

// TryLock is like Lock, but does not wait. The error wraps ErrBusy if another process holds the lock, and may also do
// so while another goroutine is acquiring or releasing it.
func TryLock(dir string) error {
	for {
		if err := tryLock(filepath.Join(dir, lockName)); !errors.Is(err, errReplaced) {
			return err
		}
	}
}

func tryLock(path string) error {
	if held, err := findHeldLock(path); held != nil || err != nil {
		return err
	}
	f, err := acquire(path)
	if err != nil {
		return err
	}
	info, err := f.Stat()
	if err != nil {
		return errors.Join(err, f.Close())
	}
	locks.Lock()
	defer locks.Unlock()
	locks.files[f] = info
	return nil
}

// Unlock releases this process's lock on dir, if it holds one.
func Unlock(dir string) error {
	f, err := findHeldLock(filepath.Join(dir, lockName))
	return errors.Join(err, release(f))
}

// RemoveLocked removes a directory that this process has locked, provided that it contains only the lock file. The
// lock is released last, so that no other process can acquire it during the removal.
func RemoveLocked(dir string) error {
	f, err := findHeldLock(filepath.Join(dir, lockName)) // nil if the file system has no locks
	return errors.Join(err, filelock.Unlink(filepath.Join(dir, lockName), func() error { return release(f) }), os.Remove(dir), release(f))
}

// release removes f from locks.files and closes it, which releases its lock. It does nothing if f is not in
// locks.files.
func release(f *os.File) error {
	locks.Lock()
	_, ok := locks.files[f]
	delete(locks.files, f)
	locks.Unlock()
	if !ok {
		return nil
	}
	return f.Close()
}

// findHeldLock returns the open lock file for path if this process holds that lock, and nil otherwise.
func findHeldLock(path string) (*os.File, error) {
	// The file is looked up again after the search, since a new file may get the inode of a removed one.
	pathInfo, err := os.Lstat(path)
	if fault.IsStorageFailure(err) {
		return nil, Unwritable(filepath.Dir(path), err)
	} else if err != nil {
		return nil, nil
	}
	var found *os.File
	locks.Lock()
	for f, info := range locks.files {
		if os.SameFile(info, pathInfo) {
			found = f
		}
	}
	locks.Unlock()
	if found == nil {
		return nil, nil
	}
	if isCurrent, err := isFileAt(found, path); !isCurrent {
		return nil, err
	}
	return found, nil
}

// isFileAt reports whether path still refers to the open file f, which may have been removed or replaced.
func isFileAt(f *os.File, path string) (bool, error) {
	var info fs.FileInfo
	pathInfo, err := os.Lstat(path)
	if err == nil {
		info, err = f.Stat()
	}
	if isRemoved := fault.Is(err, syscall.ESTALE); fault.IsStorageFailure(err) && !isRemoved {
		return false, err
	}
	return err == nil && os.SameFile(info, pathInfo), nil
}

// acquire opens and locks the lock file at path, and records this process's ID and host name in it.
func acquire(path string) (*os.File, error) {
	if info, err := os.Lstat(path); err == nil && !info.Mode().IsRegular() { // opening the file reports other errors
		return nil, fmt.Errorf("lock file %s is not a regular file; remove it", path)
	}
	f, err := filelock.Open(path, os.O_RDWR|os.O_CREATE)
	if errors.Is(err, fs.ErrPermission) {
		if foreign, oerr := filelock.Open(path, os.O_RDONLY); oerr == nil { // if this fails too, err is reported
			defer foreign.Close()
			return nil, removeForeignLock(foreign, path)
		}
	}
	if err != nil {
		return nil, Unwritable(filepath.Dir(path), err)
	}
	if err := lockOpenFile(f, path); err != nil {
		f.Close()
		return nil, err
	}
	if head, _ := io.ReadAll(io.LimitReader(f, 8)); len(head) > 0 && string(head) != "process " {
		return f, nil // another program wrote the file, so leave its content alone
	}
	host, _ := os.Hostname()
	holder := fmt.Sprintf("process %d on %s since %s\n", os.Getpid(), host, time.Now().Format("2006-01-02 15:04:05 -0700"))
	err = f.Truncate(0)
	if err == nil {
		_, err = f.WriteAt([]byte(holder), 0)
	}
	if err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

// removeForeignLock removes an unlocked lock file that belongs to another user, because this process cannot write to
// it. On success it returns errReplaced, which makes TryLock retry.
func removeForeignLock(f *os.File, path string) error {
	if err := lockOpenFile(f, path); err != nil {
		return err
	}
	if err := filelock.Unlink(path, f.Close); err != nil {
		return Unwritable(filepath.Dir(path), err)
	}
	return errReplaced
}

// Unwritable wraps err, a failure to create or remove a file in dir, with advice for the user.
func Unwritable(dir string, err error) error {
	return fmt.Errorf("cannot write to directory %s: %w; use a different directory", dir, err)
}

// lockOpenFile locks f, which was opened from path. It returns errReplaced if path no longer refers to f.
func lockOpenFile(f *os.File, path string) error {
	dir := filepath.Dir(path)
	err := flock(f)
	switch {
	case errors.Is(err, ErrBusy):
		text := make([]byte, 200)
		n, _ := f.ReadAt(text, 0) // the text only adds the holder to the message
		holder := cmp.Or(strings.TrimSpace(string(text[:n])), "unknown")
		return fmt.Errorf("directory %s is in use: %w (%q); wait for that process to exit, or use a different directory", dir, ErrBusy, holder)
	case err != nil:
		return fmt.Errorf("%s is on a file system that does not support locking: %w", dir, err)
	}
	if isCurrent, err := isFileAt(f, path); !isCurrent {
		return cmp.Or(err, errReplaced)
	}
	return nil
}
