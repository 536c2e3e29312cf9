package gpu

import (
	"context"
	"fmt"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/pinned/cuda"
)

// This file searches GPU memory for infinities and NaNs.

// checkCounts counts the searches of CheckFinite. Any wait for the compute stream finishes all that were queued before
// it, so their results need no wait of their own.
type checkCounts struct {
	queued   atomic.Int64
	finished atomic.Int64 // a lower bound
}

func (c *checkCounts) hasUnfinished() bool { return c.finished.Load() < c.queued.Load() }

// scalarBuffer holds an int32 kernel result in GPU memory, and a page-locked host buffer to copy it to.
type scalarBuffer struct{ mem, host pinned.Mem }

// CheckFinite queues a search for infinities and NaNs in the n values at addr. Work that
// is queued later may modify the values. The returned function waits for the search to
// finish, and returns the index of the last non-finite value, or -1 if there is none.
func (e *Engine) CheckFinite(addr uintptr, n int) (verdict func() (last int, err error), err error) {
	f, err := e.acquireScalar()
	if err != nil {
		return nil, err
	}
	err = e.Device.Do(func(t *cuda.Thread) error {
		s := t.Compute()
		if err := t.Fill(s, f.mem.Addr, 0xff, 4); err != nil { // -1
			return err
		}
		if err := e.kernels.Launch(t, s, "last_not_finite", n, f.mem.Addr, addr); err != nil {
			return err
		}
		return t.CopyOut(s, f.host.Bytes, f.mem.Addr)
	})
	if err != nil {
		return nil, err
	}
	number := e.checks.queued.Add(1)
	return func() (int, error) {
		if e.checks.finished.Load() < number {
			if err := e.waitForCompute(context.Background()); err != nil {
				return 0, err
			}
		}
		e.mu.Lock()
		defer e.mu.Unlock()
		if f.host.Len == 0 { // Close has freed it
			return 0, fmt.Errorf("gpu: %w", pinned.ErrDeviceClosed)
		}
		last := view[int32](f.host.Bytes)[0]
		e.freeScalars = append(e.freeScalars, f)
		return int(last), nil
	}, nil
}

func (e *Engine) acquireScalar() (*scalarBuffer, error) {
	e.mu.Lock()
	if n := len(e.freeScalars); n > 0 {
		defer e.mu.Unlock()
		f := e.freeScalars[n-1]
		e.freeScalars = e.freeScalars[:n-1]
		return f, nil
	}
	e.mu.Unlock()
	f := new(scalarBuffer)
	if err := e.Grow(&f.mem, 4); err != nil {
		return nil, err
	}
	return f, e.GrowHost(&f.host, 4)
}
