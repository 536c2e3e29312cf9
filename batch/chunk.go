package batch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/waiting/timing"
)

// Chunk groups the items of a source into newly allocated slices of the given size, and returns a source of those
// slices for loader.Map. The last slice may be shorter. If the source fails, Chunk yields the items read so far and
// then the error. A size below 1 is an error. To limit the cost or the waiting time too, use [ChunkBy].
//
// The items must stay valid while later ones are read. A loader's batches do not: the loader reuses their memory,
// because Chunk does not call [Batch.Retain].
func Chunk[T any](source func(context.Context) iter.Seq2[T, error], size int) func(context.Context) iter.Seq2[[]T, error] {
	return func(ctx context.Context) iter.Seq2[[]T, error] {
		return func(yield func([]T, error) bool) {
			if size < 1 {
				yield(nil, fmt.Errorf("batch: invalid chunk size %d: must be at least 1", size))
				return
			}
			var chunk []T
			var failure error
			for item, err := range source(ctx) {
				failure = cmp.Or(err, context.Cause(ctx))
				if failure != nil {
					break
				}
				chunk = append(chunk, item)
				if len(chunk) < size {
					continue
				}
				if !yield(chunk, nil) {
					return
				}
				chunk = nil
			}
			if len(chunk) > 0 && !yield(chunk, nil) {
				return
			}
			if failure != nil {
				yield(nil, failure)
			}
		}
	}
}

// Limits says when [ChunkBy] ends a batch. A limit of 0 does not apply, but at least one limit must be set.
type Limits[T any] struct {
	// MaxItems is the largest number of items in a batch.
	MaxItems int
	// MaxCost is the largest total cost of a batch. An item that costs more forms a batch of its own.
	MaxCost int
	// Cost returns the cost of an item, such as its number of tokens. Set it together with MaxCost. It is called
	// once for each item, on the source's goroutine, and must not return a negative number.
	Cost func(item T) int
	// MaxWait is how long a batch waits for more items, counted from when its first item was read from the source.
	// That includes time in which the loop body was busy with the previous batch. An overdue batch still waits for the
	// source for up to 1 ms in total, so that a backlog forms full batches.
	MaxWait time.Duration
}

// ChunkBy is like [Chunk], but ends a batch as soon as it reaches any of the limits. Use it for a live source, such
// as a channel of requests, or for a model with a token budget. The items keep their order, and no batch is empty.
//
// If the source fails or panics, or the context ends, ChunkBy yields all items that it has read, and then the error.
//
// Each loop reads the source on a separate goroutine. When the loop ends, ChunkBy cancels the source's context, and
// waits for the source to return. A break discards the up to two items that ChunkBy has read ahead, so if the source
// is a message queue, acknowledge messages in the loop body.
func ChunkBy[T any](source func(context.Context) iter.Seq2[T, error], limits Limits[T]) func(context.Context) iter.Seq2[[]T, error] {
	return func(ctx context.Context) iter.Seq2[[]T, error] {
		return func(yield func([]T, error) bool) {
			if err := limits.validate(); err != nil {
				yield(nil, err)
				return
			}
			reader := startSourceReader(ctx, source, limits.Cost)
			defer reader.stop()
			sourceEnded := limits.yieldBatches(reader, yield)
			if sourceEnded && reader.err != nil {
				yield(nil, reader.err)
			}
		}
	}
}

func (l Limits[T]) validate() error {
	limits := []int64{int64(l.MaxItems), int64(l.MaxCost), int64(l.MaxWait)}
	hasMaxCost, hasCost := l.MaxCost > 0, l.Cost != nil
	switch {
	case slices.Min(limits) < 0:
		return fmt.Errorf("batch: limits must not be negative, but MaxItems is %d, MaxCost is %d and MaxWait is %v",
			l.MaxItems, l.MaxCost, l.MaxWait)
	case hasMaxCost != hasCost:
		return errors.New("batch: only one of Limits.MaxCost and Limits.Cost is set; set both or neither")
	case slices.Max(limits) == 0:
		return errors.New("batch: ChunkBy has no limit; set Limits.MaxItems, Limits.MaxCost or Limits.MaxWait")
	}
	return nil
}

// yieldBatches groups the reader's items into batches within the limits l, and passes each batch to yield.
// It returns true once the reader's channel is closed and drained, or false if yield stops the iteration.
func (l Limits[T]) yieldBatches(reader *sourceReader[T], yield func([]T, error) bool) bool {
	var (
		pending     []T
		pendingCost int
		deadline    batchDeadline
		timer       <-chan time.Time // nil, and thus never ready, while no batch is waiting
	)
	flush := func() bool {
		complete := pending
		pending, pendingCost, timer = nil, 0, nil
		return len(complete) == 0 || yield(complete, nil)
	}
	for {
		select {
		case <-timer:
			if left := deadline.timeLeft(); left > 0 {
				timer = time.After(left)
			} else if !flush() {
				return false
			}
		case next, isOpen := <-reader.items:
			if !isOpen {
				return flush()
			}
			exceedsBudget := l.MaxCost > 0 && next.cost > l.MaxCost-pendingCost
			if exceedsBudget && !flush() {
				return false
			}
			if len(pending) == 0 && l.MaxWait > 0 {
				deadline = newBatchDeadline(l.MaxWait, next.readAt, &reader.timeInSource)
				timer = time.After(deadline.timeLeft())
			}
			pending = append(pending, next.item)
			pendingCost += next.cost
			budgetIsSpent := l.MaxCost > 0 && pendingCost >= l.MaxCost
			isFull := budgetIsSpent || len(pending) == l.MaxItems
			if isFull && !flush() {
				return false
			}
		}
	}
}

type sourceItem[T any] struct {
	item   T
	cost   int
	readAt time.Time // when the source yielded the item
}

// sourceReader reads a source on its own goroutine, so that ChunkBy can end a batch while the source is blocked.
type sourceReader[T any] struct {
	items  chan sourceItem[T] // closed after the source has returned
	err    error              // why the source ended early; valid once items is closed
	cancel context.CancelFunc

	timeInSource timing.Clock // runs while the reader waits for the source's next item
}

// startSourceReader starts a goroutine that sends each item of source, along with its cost, to the returned reader's
// channel. If costOf is nil, every item costs 0. The caller must call the reader's stop method.
func startSourceReader[T any](ctx context.Context, source func(context.Context) iter.Seq2[T, error], costOf func(T) int) *sourceReader[T] {
	ctx, cancel := context.WithCancel(ctx)
	r := &sourceReader[T]{items: make(chan sourceItem[T]), cancel: cancel}
	go func() {
		defer close(r.items)
		defer func() {
			if value := recover(); value != nil {
				r.err = fault.FromPanic(value)
			}
		}()
		r.err = errors.New("batch: the source called runtime.Goexit instead of returning") // replaced if read returns or panics
		r.err = r.read(ctx, source, costOf)
	}()
	return r
}

func (r *sourceReader[T]) read(ctx context.Context, source func(context.Context) iter.Seq2[T, error], costOf func(T) int) error {
	r.timeInSource.Start()
	for item, err := range source(ctx) {
		r.timeInSource.Stop()
		if err != nil {
			return err
		}
		next := sourceItem[T]{item: item, readAt: time.Now()}
		if costOf != nil {
			next.cost = costOf(item)
		}
		if next.cost < 0 {
			return fmt.Errorf("batch: Limits.Cost returned %d, but a cost must not be negative", next.cost)
		}
		r.items <- next // even if ctx has ended, because the item cannot be put back
		if ctx.Err() != nil {
			break
		}
		r.timeInSource.Start()
	}
	return context.Cause(ctx) // a cancelled source may end as if it had no more items
}

// stop cancels the reader's context and waits for its goroutine to exit.
func (r *sourceReader[T]) stop() {
	r.cancel()
	for range r.items { // discard the item that was read ahead
	}
}
