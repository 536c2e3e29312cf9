package gpu

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/pinned/cuda"
	"github.com/shardfeed/shardfeed/trainer/cuda/internal/kernels"
)

// This file searches GPU memory for infinities and NaNs.

// checkCounts counts the searches of CheckFinite. Any wait for the compute stream finishes all that were queued before
// it, so their results need no wait of their own.
type checkCounts struct {
	queued   atomic.Int64
	finished atomic.Int64 // a lower bound
}

// maxCheckBlocks is the size of the largest grid of a search.
const maxCheckBlocks = 1024

// checkBuffer holds the int32 result of each block of a search in GPU memory, and a page-locked buffer to copy them to.
type checkBuffer struct{ mem, host pinned.Mem }

// CheckFinite queues a search for infinities and NaNs in the n values at addr. Work that
// is queued later may modify the values. The returned function waits for the search to
// finish, and returns the index of the last non-finite value, or -1 if there is none.
func (e *Engine) CheckFinite(addr uintptr, n int) (verdict func() (last int, err error), err error) {
	f, err := e.acquireCheckBuffer()
	if err != nil {
		return nil, err
	}
	blocks := min(n/valuesPerBlock+1, maxCheckBlocks)
	err = e.Device.Queue(func(t *cuda.Thread) error {
		if err := e.kernels.Launch(t, t.Compute(), kernels.Blocks("last_not_finite", blocks), f.mem.Addr, addr, n); err != nil {
			return err
		}
		return t.CopyOut(t.Compute(), f.host.Bytes[:4*blocks], f.mem.Addr)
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
		last := slices.Max(view[int32](f.host.Bytes)[:blocks])
		e.freeChecks = append(e.freeChecks, f)
		return int(last), nil
	}, nil
}

func (e *Engine) acquireCheckBuffer() (*checkBuffer, error) {
	e.mu.Lock()
	if n := len(e.freeChecks); n > 0 {
		defer e.mu.Unlock()
		f := e.freeChecks[n-1]
		e.freeChecks = e.freeChecks[:n-1]
		return f, nil
	}
	e.mu.Unlock()
	f := new(checkBuffer)
	if err := e.Grow(&f.mem, 4*maxCheckBlocks); err != nil {
		return nil, err
	}
	return f, e.GrowHost(&f.host, 4*maxCheckBlocks)
}
