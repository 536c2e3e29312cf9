package cachedir

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/shardfeed/shardfeed/internal/files/atomicdir"
)

// Ensure makes sure that something is in the cache. It calls use, which fails if the thing is
// missing or damaged. In that case one caller builds it, and the others wait and call use again.
// build gets the error of use. If build fails, the next caller tries.
func Ensure(ctx context.Context, lock Lock, use func() error, build func(useErr error) error) error {
	if use() == nil {
		return nil
	}
	unlock, err := lock.acquire(ctx, func() bool { return use() == nil })
	if unlock == nil {
		return explain(filepath.Dir(lock.Dir), err)
	}
	defer unlock()
	err = use()
	if err == nil {
		return nil
	}
	if ctx.Err() != nil { // use may have been interrupted, and build would replace good files
		return context.Cause(ctx)
	}
	return explain(filepath.Dir(lock.Dir), build(err))
}

// explain adds advice to an error if the file system of an entry lacks an operation that the
// cache needs. Mounted buckets do: some can't rename, and some can't change a file. It also does so if
// another user has made the entry with a umask that shuts out the group.
func explain(entry string, err error) error {
	lacking := func(cause error) bool { return errors.Is(cause, errors.ErrUnsupported) || cause == syscall.EPERM }
	inEntry := func(name string) bool { return strings.HasPrefix(Absolute(name), Absolute(entry)) }
	if e, ok := errors.AsType[*fs.PathError](err); ok && inEntry(e.Path) && e.Err == syscall.EACCES {
		if info, missing := os.Stat(entry); missing == nil {
			return fmt.Errorf("cannot access the cache: %w; ask user %d, who owns this cache entry, to run "+
				"`chmod -R g+rwX %s` and to use umask 002 from now on; "+
				"alternatively, set SHARDFEED_CACHE to a different directory", err, owner(info), entry)
		}
	}
	var operation string
	if e, ok := errors.AsType[*os.LinkError](err); ok && inEntry(e.New) && lacking(e.Err) {
		operation = e.Op
	} else if e, ok := errors.AsType[*fs.PathError](err); ok && inEntry(e.Path) && lacking(e.Err) {
		operation = e.Op
	} else {
		return err
	}
	return fmt.Errorf("cache %s is on a file system that does not support the %s operation, which is common for mounted buckets: %w; "+
		"set SHARDFEED_CACHE to a directory on a local disk", filepath.Dir(entry), operation, err)
}

// BuildLock is the name of the lock for building a whole entry.
const BuildLock = "lock-build"

// Lock is a directory that exists while one goroutine of one process holds it. A killed process
// releases its locks. If the file system has no locks, only goroutines exclude each other.
type Lock struct {
	Dir          string
	CreateParent func() error         // is called before each attempt, since eviction may remove the parent
	Waiting      func(why string)     // is called while another process holds the lock; it may be nil
	Warn         func(message string) // is called if that process is stopped, or there are no locks; it may be nil
	// Timeout is how long to wait for a process that is stopped. 0 means 5 minutes.
	Timeout time.Duration
}

// locked has the directories that this process has locked. atomicdir excludes only other processes.
var locked sync.Map

// Tests replace tryLock.
var tryLock = atomicdir.TryLock

// maxRemovals is how often in a row another process may seem to have removed a lock's directory. A
// symbolic link to a missing directory gives the same errors forever.
const maxRemovals = 50

// Acquire waits until it has the lock, or until ctx ends. It fails if the process that has the lock
// stays stopped.
func (l Lock) Acquire(ctx context.Context) (unlock func(), err error) {
	return l.acquire(ctx, func() bool { return false })
}

// acquire is like Acquire, but calls done each time that another process has released the lock. If
// that returns true, it returns nil and no error. So the waiters don't take the lock one by one.
func (l Lock) acquire(ctx context.Context, done func() bool) (unlock func(), err error) {
	l.Dir = Absolute(l.Dir)
	holder := lockHolder{lock: l, looked: time.Now()}
	for removals := 0; ; {
		unlock, err := l.tryOnce()
		switch {
		case unlock != nil:
			return unlock, nil
		case errors.Is(err, atomicdir.ErrBusy):
			removals = 0
			if err := holder.await(ctx, err); err != nil {
				return nil, err
			}
			if done() {
				return nil, nil
			}
			continue
		case errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrExist):
			removals++
			if removals > maxRemovals {
				return nil, err
			}
		case err != nil:
			return nil, err
		}
		if err := pause(ctx); err != nil {
			return nil, err
		}
	}
}

// pause waits between two attempts. It fails if ctx ends.
func pause(ctx context.Context) error {
	select {
	case <-time.After(20 * time.Millisecond):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// tryOnce takes the lock if it is free. It returns nil and no error if this process has it.
func (l Lock) tryOnce() (unlock func(), err error) {
	if _, taken := locked.LoadOrStore(l.Dir, true); taken {
		return nil, nil
	}
	noLocks := false
	if err = l.createDir(); err == nil {
		err = tryLock(l.Dir)
		noLocks = errors.Is(err, errors.ErrUnsupported)
	}
	if err != nil && !noLocks {
		locked.Delete(l.Dir)
		return nil, err
	}
	if noLocks && runtime.GOOS == "linux" {
		l.warn(fmt.Sprintf("cache %s is on a file system that does not support locking, so each process fetches the shards separately; "+
			"set SHARDFEED_CACHE to a directory on a local disk", l.root()))
	}
	return func() {
		atomicdir.RemoveLocked(l.Dir)
		locked.Delete(l.Dir)
	}, nil
}

// root returns the directory of the cache, for the lock of an entry.
func (l Lock) root() string { return filepath.Dir(filepath.Dir(l.Dir)) }

func (l Lock) warn(message string) {
	if l.Warn != nil {
		l.Warn(message)
	}
}

func (l Lock) createDir() error {
	if err := l.CreateParent(); err != nil {
		return err
	}
	return os.MkdirAll(l.Dir, 0o777)
}
