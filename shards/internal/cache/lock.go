package cache

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"sync"
	"time"

	"github.com/shardfeed/shardfeed/internal/atomicdir"
	"github.com/shardfeed/shardfeed/internal/cachedir"
)

// locked has the directories that this process has locked. atomicdir excludes only other processes.
var locked sync.Map

// lock creates a directory and locks it. While another process has it, lock calls waiting. If the
// file system has no locks, several processes do the same work. parent creates the directory above.
func lock(ctx context.Context, dir string, parent func() error, waiting func(string)) (unlock func(), err error) {
	for dir = cachedir.Absolute(dir); ; {
		if _, taken := locked.LoadOrStore(dir, true); !taken {
			if err = parent(); err == nil {
				err = os.MkdirAll(dir, 0o777)
			}
			if err == nil {
				err = atomicdir.TryLock(dir)
			}
			if err == nil || errors.Is(err, errors.ErrUnsupported) {
				return func() {
					atomicdir.RemoveLocked(dir)
					locked.Delete(dir)
				}, nil
			}
			if locked.Delete(dir); errors.Is(err, atomicdir.ErrBusy) {
				waiting(err.Error())
			} else if !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrExist) { // the other process has just removed it
				return nil, err
			}
		}
		select {
		case <-time.After(20 * time.Millisecond):
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}
