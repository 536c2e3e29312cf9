// Package stall detects when an operation is stuck waiting for storage or for a suspended process.
//
// Only waits that are registered as a [Wait] count toward the timeout, so an operation that is merely slow may take
// any amount of time.
package stall

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// pollInterval is how often Watch checks for progress.
const pollInterval = 50 * time.Millisecond

// watchdog tracks the active waits of an operation that is monitored by Watch.
type watchdog struct {
	limit         time.Duration
	hasProgressed atomic.Bool // whether there has been progress since the last poll

	mu    sync.Mutex
	waits []*Wait // active waits, oldest first
}

type watchKey struct{}

// Watch returns a context whose waits are monitored. If they make no progress for the duration limit, Watch calls
// onStall once, with the cause of the oldest wait. onStall is never called after stop returns.
func Watch(ctx context.Context, limit time.Duration, onStall func(cause string)) (_ context.Context, stop func()) {
	w := &watchdog{limit: limit}
	watching, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() {
		ticker := time.NewTicker(pollInterval)
		defer ticker.Stop()
		// Count ticks rather than elapsed time, because the clock keeps running while the whole job is suspended.
		for waited := time.Duration(0); ; {
			select {
			case <-watching.Done():
				return
			case <-ticker.C:
			}
			cause := w.poll()
			if cause == "" {
				waited = 0
				continue
			}
			waited += pollInterval
			if waited >= limit {
				onStall(cause)
				return
			}
		}
	})
	return context.WithValue(ctx, watchKey{}, w), func() {
		cancel()
		running.Wait()
	}
}

// poll returns the cause of the oldest active wait. It returns "" if nothing is waiting, or if there has been
// progress since the previous poll.
func (w *watchdog) poll() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.hasProgressed.Swap(false) || len(w.waits) == 0 {
		return ""
	}
	return w.waits[0].cause
}

// Limit returns the timeout that was passed to Watch. ok is false if ctx is not being watched.
func Limit(ctx context.Context) (limit time.Duration, ok bool) {
	if w, ok := ctx.Value(watchKey{}).(*watchdog); ok {
		return w.limit, true
	}
	return 0, false
}

// Wait represents a blocking operation that Watch monitors. A nil *Wait is valid, and its methods do nothing.
type Wait struct {
	watch *watchdog
	cause string // description of what is being waited for; "" while inactive
}

// NewWait returns an inactive Wait, or nil if ctx is not being watched.
func NewWait(ctx context.Context) *Wait {
	if w, ok := ctx.Value(watchKey{}).(*watchdog); ok {
		return &Wait{watch: w}
	}
	return nil
}

// For starts the wait with the given cause, or updates the cause if the wait is already active. cause must not be
// empty.
func (w *Wait) For(cause string) {
	if w == nil {
		return
	}
	w.watch.mu.Lock()
	defer w.watch.mu.Unlock()
	if w.cause == "" {
		w.watch.waits = append(w.watch.waits, w)
	}
	w.cause = cause
}

// Advance reports progress. This resets the timeout for all waits under the same Watch, since they may share a slow
// connection.
func (w *Wait) Advance() {
	if w != nil {
		w.watch.hasProgressed.Store(true)
	}
}

// End ends the wait if it is active, which also counts as progress.
func (w *Wait) End() {
	if w == nil {
		return
	}
	w.watch.mu.Lock()
	defer w.watch.mu.Unlock()
	if i := slices.Index(w.watch.waits, w); i >= 0 {
		w.watch.waits = slices.Delete(w.watch.waits, i, i+1)
		w.cause = ""
		w.Advance()
	}
}
