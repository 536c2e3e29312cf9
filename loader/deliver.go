package loader

import (
	"context"
	"runtime/trace"
	"time"

	"github.com/shardfeed/shardfeed/internal/waiting/pace"
)

// This file implements the part of a range loop that runs on the user's goroutine. It receives tasks (planned steps)
// in order, waits until a worker has fetched each one's batch, and runs the loop body. It reports its timing
// to the statistics and to the pacer, which tunes the prefetch depth and the number of workers.
//
// The steps come from a Plan, or from the iterator that was passed to Map.

// deliver passes batches to the loop body, in order. It returns the error that ends the loop, if any.
func (r *run[T]) deliver(ctx, workerCtx context.Context, yield func(T, error) bool) error {
	mayDeepen := r.mayDeepenForFastFetches()
	waitStart := time.Now()
	var bodyTime time.Duration // duration of the previous loop body
	for number := 0; ; number++ {
		readyBatches := r.ready.Load() // fetched, but not yet delivered
		t, res, err := r.next(ctx, number, waitStart)
		if t == nil { // the steps have ended, with or without an error
			r.loader.endWaitWithoutBatch(r)
			return err
		}
		wait := r.loader.recordDelivery(r, waitStart, res.rows, res.value, readyBatches)
		r.pacer.Record(pace.Step{
			First:   t.number == 0,
			Work:    bodyTime,
			Wait:    wait,
			Took:    res.took,
			Planned: int(r.planned.Load()),
			Dry:     readyBatches == 0 && mayDeepen, // lets the pacer react to an empty queue by prefetching more
		})

		bodyStart := waitStart.Add(wait)
		if !r.runBody(t, res.value, bodyStart, yield) {
			return nil
		}
		bodyTime = time.Since(bodyStart)
		waitStart = bodyStart.Add(bodyTime)

		// Let the planner and the workers move one step ahead, and apply the pacer's latest settings.
		r.window.advance(t.number + 1)
		r.free <- t       // the planner reuses the task
		r.grow(workerCtx) // adds tasks and workers
	}
}

// mayDeepenForFastFetches reports whether the pacer may prefetch more when very fast fetches leave the queue empty.
// With a Plan, that costs little memory, because a fast fetch implies a small batch. Map's items may be large.
func (r *run[T]) mayDeepenForFastFetches() bool {
	cfg := &r.loader.cfg
	automaticDepth := cfg.Prefetch == 0 && cfg.MinPrefetch == 0
	return automaticDepth && !r.isMap()
}

// next waits for the step with the given sequence number. It has three outcomes:
//
//   - a task and its result, if the batch was fetched
//   - a nil task and an error, if the step failed or ctx was cancelled
//   - a nil task and a nil error, if all steps were delivered
func (r *run[T]) next(ctx context.Context, number int, waitStart time.Time) (*task[T], result[T], error) {
	// The source of a Map may block, so waiting for its task must be measured and cancellable.
	if r.isMap() && len(r.toDeliver) == 0 {
		r.pacer.AwaitSource()
		region := r.beginStall(ctx, waitStart)
		fetched, res, err := r.awaitTaskAndBatch(ctx, number)
		r.endStall(region, fetched)
		return fetched, res, err
	}

	planned := <-r.toDeliver // a Plan never blocks, so its next task arrives promptly
	if planned == nil {      // the channel is closed
		return nil, result[T]{}, r.planErr
	}
	if batchIsReady := len(planned.done) > 0; batchIsReady {
		return r.awaitBatch(ctx, planned) // does not block, so this is not a stall
	}
	region := r.beginStall(ctx, waitStart)
	fetched, res, err := r.awaitBatch(ctx, planned) // fetched is planned, or nil on error
	r.endStall(region, fetched)
	return fetched, res, err
}

// awaitTaskAndBatch waits for the task of Map's next item, and then for its batch. Its results are those of next.
func (r *run[T]) awaitTaskAndBatch(ctx context.Context, number int) (*task[T], result[T], error) {
	select {
	case t := <-r.toDeliver:
		if t == nil { // the channel is closed
			return nil, result[T]{}, r.planErr
		}
		r.pacer.ItemArrived()
		return r.awaitBatch(ctx, t)
	case <-ctx.Done():
		return nil, result[T]{}, &Error{Step: number, Err: context.Cause(ctx)}
	}
}

// awaitBatch waits for a task's batch. Its results are those of next.
func (r *run[T]) awaitBatch(ctx context.Context, t *task[T]) (*task[T], result[T], error) {
	res := r.takeResult(ctx, t)
	if res.err != nil {
		return nil, result[T]{}, &Error{Epoch: t.step.Epoch, Step: t.step.Index, Err: res.err}
	}
	return t, res, nil
}

// takeResult waits until the task's fetch has ended or ctx is cancelled. Cancellation takes priority.
func (r *run[T]) takeResult(ctx context.Context, t *task[T]) result[T] {
	select {
	case res := <-t.done:
		if ctx.Err() == nil {
			r.ready.Add(-1)
			return res
		}
		t.done <- res // put it back, so that it is released when the loop ends
	case <-ctx.Done():
	}
	return result[T]{err: context.Cause(ctx)}
}

// beginStall tells the trace, the statistics and the pacer that the loop is about to block.
func (r *run[T]) beginStall(ctx context.Context, waitStart time.Time) *trace.Region {
	region := trace.StartRegion(ctx, "shardfeed.wait")
	r.loader.beginWait(r, waitStart)
	r.pacer.Block(waitStart)
	return region
}

// endStall tells the pacer and the trace that the loop is no longer blocked. received is nil if it got no batch.
// deliver ends the wait in the statistics.
func (r *run[T]) endStall(region *trace.Region, received *task[T]) {
	r.pacer.Unblock(received != nil)
	region.End()
}

// runBody runs the loop body and then releases the batch. It reports whether the loop continues.
func (r *run[T]) runBody(t *task[T], value T, bodyStart time.Time, yield func(T, error) bool) bool {
	defer t.release(value) // even if the body panics
	defer func() { r.loader.recordWork(time.Since(bodyStart)) }()
	t.passDelivery(value)
	return yield(value, nil)
}
