// Package parallel provides parallel loops with bounded concurrency.
package parallel

import (
	"context"
	"sync/atomic"

	"golang.org/x/sync/errgroup"
)

// Requests is the concurrency limit for calls that mostly wait for remote storage.
const Requests = 32

// For calls f for each i from 0 to n-1, starting the calls in order and running at most limit of them at a time. When
// a call fails or ctx is canceled, the running calls are canceled and no more are started. For waits for all calls,
// and returns the first error or context.Cause(ctx).
func For(ctx context.Context, n, limit int, f func(ctx context.Context, i int) error) error {
	return Grow(ctx, n, limit, nil, f)
}

// GoroutineBudget limits the number of extra goroutines that loops may start.
type GoroutineBudget interface {
	// Borrow reports whether the caller may start one more goroutine. If so, that goroutine must call Return when it
	// exits.
	Borrow() bool
	Return()
}

// Grow is like For, but before each call to f it starts as many extra goroutines as budget allows. budget may be nil.
func Grow(ctx context.Context, n, limit int, budget GoroutineBudget, f func(ctx context.Context, i int) error) error {
	group, groupCtx := errgroup.WithContext(ctx)
	var next, started atomic.Int64
	var work func() error
	work = func() error {
		for groupCtx.Err() == nil {
			i := int(next.Add(1)) - 1
			if i >= n {
				break
			}
			for budget != nil && int(started.Load()) < n-i && budget.Borrow() {
				started.Add(1)
				group.Go(func() error {
					defer budget.Return()
					return work()
				})
			}
			if err := f(groupCtx, i); err != nil {
				return err
			}
		}
		return nil
	}
	for range started.Add(int64(min(n, max(1, limit)))) { // reuse goroutines, since each new one must grow its stack
		group.Go(work)
	}
	if err := group.Wait(); err != nil {
		return err
	}
	return context.Cause(ctx)
}
