package cachedir

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/shardfeed/shardfeed/internal/files/atomicdir"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/filelock"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
)

// Ensure builds a cached item unless it already exists. It first calls use, which must fail if the item is missing or
// corrupt. In that case, one caller acquires lock and calls build with that error, while concurrent callers wait and
// then call use again. If build fails, the next waiting caller tries to build the item.
func Ensure(ctx context.Context, lock Lock, use func() error, build func(useErr error) error) error {
	if use() == nil {
		return nil
	}
	unlock, err := lock.acquire(ctx, func() bool { return use() == nil })
	if unlock == nil {
		return addAdvice(slashpath.Dir(lock.Dir), err)
	}
	defer unlock()
	err = use()
	if err == nil {
		return nil
	}
	if ctx.Err() != nil { // use may have been interrupted, and build would replace good files
		return context.Cause(ctx)
	}
	return addAdvice(slashpath.Dir(lock.Dir), build(err))
}

// addAdvice adds a suggested fix to err in two cases: the cache entry is on a file system that lacks a required
// operation (some bucket mounts cannot rename or modify files), or another user created the entry with a umask that
// denies group access. Other errors are returned unchanged.
func addAdvice(entry string, err error) error {
	isUnsupported := func(cause error) bool { return errors.Is(cause, errors.ErrUnsupported) || cause == syscall.EPERM }
	inEntry := func(name string) bool { return strings.HasPrefix(Absolute(name), Absolute(entry)) }
	if e, ok := errors.AsType[*fs.PathError](err); ok && inEntry(e.Path) && e.Err == syscall.EACCES {
		if info, statErr := os.Stat(entry); statErr == nil {
			return fmt.Errorf("cannot access the cache: %w; ask user %d, who owns this cache entry, to run "+
				"`chmod -R g+rwX %s` and to use umask 002 from now on; "+
				"alternatively, set SHARDFEED_CACHE to a different directory", err, owner(info), entry)
		}
	}
	var operation string
	if e, ok := errors.AsType[*os.LinkError](err); ok && inEntry(e.New) && isUnsupported(e.Err) {
		operation = e.Op
	} else if e, ok := errors.AsType[*fs.PathError](err); ok && inEntry(e.Path) && isUnsupported(e.Err) {
		operation = e.Op
	} else {
		return err
	}
	return fmt.Errorf("cache %s is on a file system that does not support the %s operation, which is common for mounted buckets: %w; "+
		"set SHARDFEED_CACHE to a directory on a local disk", slashpath.Dir(entry), operation, err)
}

// BuildLock is the name of the lock directory that is held while a whole cache entry is built.
const BuildLock = "lock-build"

// Lock provides mutual exclusion across goroutines and processes, using a directory that exists while the lock is
// held. The lock is released if its process is killed. If the file system does not support locking, it excludes only
// goroutines of the same process.
type Lock struct {
	Dir          string
	CreateParent func() error         // called before each attempt, since eviction may remove Dir's parent
	Waiting      func(why string)     // optional; called repeatedly while another process holds the lock
	Warn         func(message string) // optional; called if the holder is suspended, or locking is unsupported
	// Timeout is how long to wait for a suspended lock holder. The default is 5 minutes.
	Timeout time.Duration
}

// lockedDirs is the set of directories that this process has locked. It is needed because atomicdir excludes only
// other processes.
var lockedDirs sync.Map

// tryFlock tries to lock the named file, without blocking, until release is called. busy reports whether a
// conflicting lock exists. Other errors are ignored.
func tryFlock(name string, mode filelock.Mode) (release func(), busy bool) {
	release, err := filelock.TryLockExisting(name, mode)
	return release, err == filelock.ErrBusy
}

// tryLock is a variable so that tests can replace it.
var tryLock = atomicdir.TryLock

// maxRemovals limits the consecutive retries after a lock directory appears to have been removed by another process.
// A dangling symbolic link causes the same errors, and would otherwise be retried forever.
const maxRemovals = 50

// Acquire blocks until it obtains the lock or ctx is canceled. It fails if the process holding the lock remains
// suspended for l.Timeout.
func (l Lock) Acquire(ctx context.Context) (unlock func(), err error) {
	return l.acquire(ctx, func() bool { return false })
}

// acquire is like Acquire, but calls done whenever another process releases the lock. If done returns true, acquire
// returns (nil, nil) without locking, so that waiters do not have to take the lock one after another.
func (l Lock) acquire(ctx context.Context, done func() bool) (unlock func(), err error) {
	l.Dir = Absolute(l.Dir)
	holder := lockWaiter{lock: l, lastPoll: time.Now()}
	for removals := 0; ; {
		unlock, err := l.tryAcquire()
		switch {
		case unlock != nil:
			return unlock, nil
		case errors.Is(err, atomicdir.ErrBusy):
			removals = 0
			if err := holder.wait(ctx, err); err != nil {
				return nil, err
			}
			if done() {
				return nil, nil
			}
			continue
		case errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrExist) || disk.MayBeInUse(err):
			removals++
			if removals > maxRemovals {
				return nil, err
			}
		case err != nil:
			return nil, err
		}
		if err := sleepBeforeRetry(ctx); err != nil {
			return nil, err
		}
	}
}

// sleepBeforeRetry waits briefly between attempts to take a lock. It returns an error if ctx is canceled.
func sleepBeforeRetry(ctx context.Context) error {
	select {
	case <-time.After(20 * time.Millisecond):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// tryAcquire takes the lock if it is free. It returns (nil, nil) if a goroutine in this process already holds it.
func (l Lock) tryAcquire() (unlock func(), err error) {
	if _, taken := lockedDirs.LoadOrStore(l.Dir, true); taken {
		return nil, nil
	}
	noLocks := false
	if err = l.createDir(); err == nil {
		err = tryLock(l.Dir)
		noLocks = errors.Is(err, errors.ErrUnsupported)
	}
	if err != nil && !noLocks {
		lockedDirs.Delete(l.Dir)
		return nil, err
	}
	if noLocks {
		cause := errors.ErrUnsupported // without the lock's name, so that all locks give the same warning
		if errno, ok := errors.AsType[syscall.Errno](err); ok {
			cause = errno
		}
		l.warn(fmt.Sprintf("cache %s is on a file system that does not support locking, so each process fetches the shards separately (%v); "+
			"set SHARDFEED_CACHE to a directory on a local disk", l.root(), cause))
	}
	return func() {
		atomicdir.RemoveLocked(l.Dir)
		lockedDirs.Delete(l.Dir)
	}, nil
}

// root returns the cache's root directory, assuming that the lock is directly inside a cache entry.
func (l Lock) root() string { return slashpath.Dir(slashpath.Dir(l.Dir)) }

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
