package cachedir

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/shardfeed/shardfeed/internal/atomicdir"
)

// Ensure makes sure that something is in the cache. It calls use, which fails if the thing is
// missing or damaged. In that case one caller builds it, and the others wait and call use again.
// build gets the error of use. If build fails, the next caller tries.
func Ensure(ctx context.Context, lock Lock, use func() error, build func(useErr error) error) error {
	if use() == nil {
		return nil
	}
	unlock, err := lock.Acquire(ctx)
	if err != nil {
		return explainMount(filepath.Dir(lock.Dir), err)
	}
	defer unlock()
	err = use()
	if err == nil {
		return nil
	}
	if ctx.Err() != nil { // use may have been cut short, and build would replace good files
		return context.Cause(ctx)
	}
	return explainMount(filepath.Dir(lock.Dir), build(err))
}

// explainMount adds advice to an error if the file system of an entry lacks an operation that the
// cache needs. Mounted buckets do: some can't rename, and some can't change a file.
func explainMount(entry string, err error) error {
	lacking := func(cause error, others ...error) bool {
		return errors.Is(cause, errors.ErrUnsupported) || errors.Is(cause, syscall.EPERM) || slices.Contains(others, cause)
	}
	inEntry := func(name string) bool { return strings.HasPrefix(Absolute(name), Absolute(entry)) }
	var operation string
	if e, ok := errors.AsType[*os.LinkError](err); ok && inEntry(e.New) && lacking(e.Err, syscall.EMFILE, syscall.EXDEV) {
		operation = e.Op // gcsfuse answers EMFILE to renaming a directory
	} else if e, ok := errors.AsType[*fs.PathError](err); ok && inEntry(e.Path) && lacking(e.Err) {
		operation = e.Op
	} else {
		return err
	}
	return fmt.Errorf("the file system of the cache %s refuses the operation %s, as mounted buckets do: set SHARDFEED_CACHE to a directory on a local disk: %w", filepath.Dir(entry), operation, err)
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

// maxRemovals is how often in a row another process may seem to have removed a lock's directory. A
// symbolic link to a missing directory gives the same errors forever.
const maxRemovals = 50

// Acquire waits until it has the lock, or until ctx ends. It fails if the process that has the lock
// stays stopped.
func (l Lock) Acquire(ctx context.Context) (unlock func(), err error) {
	dir := Absolute(l.Dir)
	holder := holder{lock: l}
	for removals := 0; ; {
		if _, taken := locked.LoadOrStore(dir, true); !taken {
			err := l.try(dir)
			noLocks := errors.Is(err, errors.ErrUnsupported)
			if noLocks && runtime.GOOS == "linux" {
				l.warn(fmt.Sprintf("the cache %s is on a file system without locks, so each process fetches the shards by itself: set SHARDFEED_CACHE to a directory on a local disk", filepath.Dir(filepath.Dir(dir))))
			}
			if err == nil || noLocks {
				return func() {
					atomicdir.RemoveLocked(dir)
					locked.Delete(dir)
				}, nil
			}
			locked.Delete(dir)
			busy := errors.Is(err, atomicdir.ErrBusy)
			justRemoved := errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrExist)
			removals++
			if busy {
				removals = 0
			}
			if !busy && (!justRemoved || removals > maxRemovals) {
				return nil, err
			}
			if busy {
				if err := holder.check(err); err != nil {
					return nil, err
				}
			}
		}
		select {
		case <-time.After(20 * time.Millisecond):
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

func (l Lock) warn(message string) {
	if l.Warn != nil {
		l.Warn(message)
	}
}

func (l Lock) try(dir string) error {
	if err := l.CreateParent(); err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o777); err != nil {
		return err
	}
	return atomicdir.TryLock(dir)
}
