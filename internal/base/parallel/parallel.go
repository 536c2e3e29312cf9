// Package parallel has the bounded parallel loop.
package parallel

import (
	"context"
	"sync/atomic"

	"golang.org/x/sync/errgroup"
)

// Requests is the limit for calls that mostly wait for remote storage.
const Requests = 32

// For calls f for each i from 0 to n-1, in that order, with at most limit calls at a time. The
// first error, or the end of ctx, cancels the running calls, and no more are started. For waits for
// all calls, and returns that error or the cause of ctx.
func For(ctx context.Context, n, limit int, f func(ctx context.Context, i int) error) error {
	return Grow(ctx, n, limit, nil, f)
}

// Spare lends goroutines to loops.
type Spare interface {
	// Borrow reports whether a loop may start one more goroutine, which calls Return when it ends.
	Borrow() bool
	Return()
}

// Grow is For, but before each call it adds as many goroutines as spare lends. spare may be nil.
func Grow(ctx context.Context, n, limit int, spare Spare, f func(ctx context.Context, i int) error) error {
	group, running := errgroup.WithContext(ctx)
	var next, started atomic.Int64
	var work func() error
	work = func() error {
		for running.Err() == nil {
			i := int(next.Add(1)) - 1
			if i >= n {
				break
			}
			for spare != nil && int(started.Load()) < n-i && spare.Borrow() {
				started.Add(1)
				group.Go(func() error {
					defer spare.Return()
					return work()
				})
			}
			if err := f(running, i); err != nil {
				return err
			}
		}
		return nil
	}
	for range started.Add(int64(min(n, max(1, limit)))) { // a goroutine for each call would grow a new stack
		group.Go(work)
	}
	if err := group.Wait(); err != nil {
		return err
	}
	return context.Cause(ctx)
}
