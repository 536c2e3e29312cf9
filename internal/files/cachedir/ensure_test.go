package cachedir

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func newTestLock(t *testing.T) Lock {
	parent := filepath.Join(t.TempDir(), "entry")
	return Lock{Dir: filepath.Join(parent, BuildLock), CreateParent: func() error { return os.MkdirAll(parent, 0o777) }}
}

// Five goroutines call Ensure concurrently. The first build fails, the second succeeds, and the remaining callers
// reuse its result without building.
func TestEnsureBuildsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lock := newTestLock(t)
		var built atomic.Bool
		var builds, failures atomic.Int32
		use := func() error {
			if !built.Load() {
				return fs.ErrNotExist
			}
			return nil
		}
		build := func(useErr error) error {
			time.Sleep(time.Second)
			if builds.Add(1) == 1 {
				return useErr
			}
			built.Store(true)
			return nil
		}
		var callers sync.WaitGroup
		for range 5 {
			callers.Go(func() {
				if errors.Is(Ensure(t.Context(), lock, use, build), fs.ErrNotExist) {
					failures.Add(1)
				}
			})
		}
		callers.Wait()
		if builds.Load() != 2 || failures.Load() != 1 {
			t.Errorf("%d builds and %d failures, want 2 and 1", builds.Load(), failures.Load())
		}
		if _, err := os.Lstat(lock.Dir); err == nil {
			t.Error("the lock is left")
		}
		lock.CreateParent = func() error { return fs.ErrPermission }
		if err := Ensure(t.Context(), lock, use, build); err != nil {
			t.Errorf("in a read-only cache: %v", err)
		}
	})
}

// If the context is canceled, Ensure returns the cause instead of building, whether or not the lock is available.
func TestEnsureCancelled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lock := newTestLock(t)
		unlock, err := lock.Acquire(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		errStop := errors.New("stop")
		ctx, cancel := context.WithTimeoutCause(t.Context(), time.Second, errStop)
		defer cancel()
		ensure := func() error {
			return Ensure(ctx, lock, func() error { return fs.ErrNotExist }, func(error) error { return nil })
		}
		if err := ensure(); err != errStop {
			t.Errorf("while it waits: %v", err)
		}
		unlock()
		if err := ensure(); err != errStop {
			t.Errorf("with the lock: %v", err)
		}
	})
}
