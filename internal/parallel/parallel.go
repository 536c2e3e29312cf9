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
	group, running := errgroup.WithContext(ctx)
	var next atomic.Int64
	for range min(n, max(1, limit)) { // a goroutine for each call would grow a new stack
		group.Go(func() error {
			for running.Err() == nil {
				i := int(next.Add(1)) - 1
				if i >= n {
					break
				}
				if err := f(running, i); err != nil {
					return err
				}
			}
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	return context.Cause(ctx)
}
