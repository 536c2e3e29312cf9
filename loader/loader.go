// Package loader fetches batches while the program uses earlier ones, as PyTorch's DataLoader does.
// Most programs need only [New], and range over [Loader.Epoch] or [Loader.Epochs]. For data without
// a length, such as a SQL cursor or a channel, range over [Map], or over a [Mapper] to get statistics too.
//
// A [Plan] lists the steps of an epoch, and a [Fetch] reads one step. A
// [Loader] runs several fetches at once, ahead of the loop that uses the
// batches. Batches always come in the order of the plan:
//
//	for b, err := range l.Epoch(ctx, epoch, skip) {
//		if err != nil {
//			return err // an error ends the loop
//		}
//		// Use b. It is released when the body returns.
//	}
//
// A Loader needs no Close. Its goroutines start with the range loop and end
// before the loop does, also after a break or a panic.
//
// A Loader tunes its prefetching automatically; see [Config]. In go tool trace, its time appears in the
// regions shardfeed.fetch and shardfeed.wait.
package loader

import (
	"context"
	"fmt"
	"iter"
	"sync"
	"time"

	"github.com/shardfeed/shardfeed/batch"
)

// Plan lists the steps of an epoch. batch.Plan implements it.
type Plan interface {
	// Epoch yields the steps of the epoch, starting at step index skip. It must not
	// block, because the loader waits for it to return when the loop ends.
	Epoch(epoch, skip int) iter.Seq[batch.Step]
}

// Fetch reads a step. Up to Config.Workers goroutines call it at once. When the
// loop ends, ctx is cancelled and the loop waits for the fetches to return. If
// Fetch returns an error, its value is ignored. batch.Collate returns a Fetch.
type Fetch[T any] func(ctx context.Context, step batch.Step) (T, error)

// Loader fetches the steps of a plan. Several loops may use it at once.
type Loader[T any] struct {
	plan  Plan
	fetch Fetch[T]
	cfg   Config

	mu       sync.Mutex
	totals   Stats   // running totals, without Ready and without the waits that are still in progress
	readySum float64 // Stats.Ready, summed over all steps
	// waitingSince maps each loop that is waiting for a batch to the time when it started waiting.
	waitingSince map[*iteration[T]]time.Time
}

// New returns a loader that calls fetch for each step of the plan.
func New[T any](plan Plan, fetch Fetch[T], cfg Config) *Loader[T] {
	cfg.setDefaults(plan)
	return &Loader[T]{plan: plan, fetch: fetch, cfg: cfg, waitingSince: map[*iteration[T]]time.Time{}}
}

// Epoch yields the batches of one epoch, omitting the first skip batches. See [Loader.Epochs] for details.
func (l *Loader[T]) Epoch(ctx context.Context, epoch, skip int) iter.Seq2[T, error] {
	return l.Epochs(ctx, epoch, skip, epoch+1)
}

// Epochs yields the batches of epochs first to end-1, starting at step index skip
// of the first one. Unlike repeated calls to Epoch, it prefetches
// across epoch boundaries. If skip is at least the number of steps, it
// starts with the next epoch. It stops at an epoch without steps.
//
// A batch is valid until the loop's body returns. Then its Release method is
// called, if it has one. To keep a batch longer, retain it.
//
// If a step fails, the loop gets all batches before it and then an *[Error]
// with the zero T, as the last item. A panic or a runtime.Goexit in the plan or
// a fetch is reported in the same way. If ctx is cancelled, the next item is an
// *[Error] with its cause, even if a fetch is still running.
//
// When the loop ends, the context of running fetches is cancelled. The loop
// waits for them to return and releases batches that it didn't use.
func (l *Loader[T]) Epochs(ctx context.Context, first, skip, end int) iter.Seq2[T, error] {
	return l.iterate(ctx, stepPosition{Epoch: first, Step: skip}, newEpochProducer[T](l.plan, end))
}

// Error identifies the step at which loading failed or was cancelled. If the plan itself failed,
// that is the first step that it did not yield.
type Error struct {
	Epoch, Step int // Step counts from 0 within the epoch
	Err         error
}

// Error returns the underlying error's message, prefixed with the epoch and step.
func (e *Error) Error() string {
	return fmt.Sprintf("loader: epoch %d, step %d: %v", e.Epoch, e.Step, e.Err)
}

// Unwrap returns the underlying error.
func (e *Error) Unwrap() error { return e.Err }
