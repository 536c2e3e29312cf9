package cachedir

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"sync"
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
		return err
	}
	defer unlock()
	err = use()
	if err == nil {
		return nil
	}
	if ctx.Err() != nil { // use may have been cut short, and build would replace good files
		return context.Cause(ctx)
	}
	return build(err)
}

// BuildLock is the name of the lock for building a whole entry.
const BuildLock = "lock-build"

// Lock is a directory that exists while one goroutine of one process holds it. A killed process
// releases its locks. If the file system has no locks, only goroutines exclude each other.
type Lock struct {
	Dir          string
	CreateParent func() error     // is called before each attempt, since eviction may remove the parent
	Waiting      func(why string) // is called while another process holds the lock; it may be nil
}

// locked has the directories that this process has locked. atomicdir excludes only other processes.
var locked sync.Map

// maxRemovals is how often in a row another process may seem to have removed a lock's directory. A
// symbolic link to a missing directory gives the same errors forever.
const maxRemovals = 50

// Acquire waits until it has the lock, or until ctx ends.
func (l Lock) Acquire(ctx context.Context) (unlock func(), err error) {
	dir := Absolute(l.Dir)
	for removals := 0; ; {
		if _, taken := locked.LoadOrStore(dir, true); !taken {
			err := l.try(dir)
			if err == nil || errors.Is(err, errors.ErrUnsupported) {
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
			if busy && l.Waiting != nil {
				l.Waiting(err.Error())
			}
		}
		select {
		case <-time.After(20 * time.Millisecond):
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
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
