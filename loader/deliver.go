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

// deliverBatches passes batches to the loop body, in order. It returns the error that ends the loop, if any.
func (it *iteration[T]) deliverBatches(ctx, workerCtx context.Context, yield func(T, error) bool) error {
	mayDeepen := it.canGrowPrefetchForFastFetches()
	waitStart := time.Now()
	var bodyTime time.Duration // duration of the previous loop body
	for seq := 0; ; seq++ {
		readyBatches := it.ready.Load() // fetched, but not yet delivered
		t, res, err := it.nextBatch(ctx, seq, waitStart)
		if t == nil { // the steps have ended, with or without an error
			it.loader.endWaitWithoutBatch(it)
			return err
		}
		wait := it.loader.recordDelivery(it, waitStart, res.rows, res.value, readyBatches)
		it.pacer.Record(pace.Step{
			First:   t.seq == 0,
			Work:    bodyTime,
			Wait:    wait,
			Took:    res.elapsed,
			Planned: int(it.submitted.Load()),
			Dry:     readyBatches == 0 && mayDeepen, // lets the pacer react to an empty queue by prefetching more
		})

		bodyStart := waitStart.Add(wait)
		if !it.yieldBatch(t, res.value, bodyStart, yield) {
			return nil
		}
		bodyTime = time.Since(bodyStart)
		waitStart = bodyStart.Add(bodyTime)

		// Let the planner and the workers move one step ahead, and apply the pacer's latest settings.
		it.window.advance(t.seq + 1)
		it.free <- t          // the planner reuses the task
		it.scaleUp(workerCtx) // adds tasks and workers
	}
}

// canGrowPrefetchForFastFetches reports whether the pacer may prefetch more when very fast fetches leave the queue empty.
// With a Plan, that costs little memory, because a fast fetch implies a small batch. Map's items may be large.
func (it *iteration[T]) canGrowPrefetchForFastFetches() bool {
	cfg := &it.loader.cfg
	automaticDepth := cfg.Prefetch == 0 && cfg.MinPrefetch == 0
	return automaticDepth && !it.isMap()
}

// nextBatch waits for the step with the given sequence number. It has three outcomes:
//
//   - a task and its result, if the batch was fetched
//   - a nil task and an error, if the step failed or ctx was cancelled
//   - a nil task and a nil error, if all steps were delivered
func (it *iteration[T]) nextBatch(ctx context.Context, seq int, waitStart time.Time) (*task[T], fetchResult[T], error) {
	// The source of a Map may block, so waiting for its task must be measured and cancellable.
	if it.isMap() && len(it.toDeliver) == 0 {
		it.pacer.AwaitSource()
		region := it.beginStall(ctx, waitStart)
		fetched, res, err := it.awaitTaskAndBatch(ctx, seq)
		it.endStall(region, fetched)
		return fetched, res, err
	}

	planned := <-it.toDeliver // a Plan never blocks, so its next task arrives promptly
	if planned == nil {       // the channel is closed
		return nil, fetchResult[T]{}, it.producerErr
	}
	if batchIsReady := len(planned.done) > 0; batchIsReady {
		return it.awaitBatch(ctx, planned) // does not block, so this is not a stall
	}
	region := it.beginStall(ctx, waitStart)
	fetched, res, err := it.awaitBatch(ctx, planned) // fetched is planned, or nil on error
	it.endStall(region, fetched)
	return fetched, res, err
}

// awaitTaskAndBatch waits for the task of Map's next item, and then for its batch. Its results are those of next.
func (it *iteration[T]) awaitTaskAndBatch(ctx context.Context, itemIndex int) (*task[T], fetchResult[T], error) {
	select {
	case t := <-it.toDeliver:
		if t == nil { // the channel is closed
			return nil, fetchResult[T]{}, it.producerErr
		}
		it.pacer.ItemArrived()
		return it.awaitBatch(ctx, t)
	case <-ctx.Done():
		return nil, fetchResult[T]{}, &Error{Step: itemIndex, Err: context.Cause(ctx)}
	}
}

// awaitBatch waits for a task's batch. Its results are those of next.
func (it *iteration[T]) awaitBatch(ctx context.Context, t *task[T]) (*task[T], fetchResult[T], error) {
	res := it.takeResult(ctx, t)
	if res.err != nil {
		return nil, fetchResult[T]{}, &Error{Epoch: t.step.Epoch, Step: t.step.Index, Err: res.err}
	}
	return t, res, nil
}

// takeResult waits until the task's fetch has ended or ctx is cancelled. Cancellation takes priority.
func (it *iteration[T]) takeResult(ctx context.Context, t *task[T]) fetchResult[T] {
	select {
	case res := <-t.done:
		if ctx.Err() == nil {
			it.ready.Add(-1)
			return res
		}
		t.done <- res // put it back, so that it is released when the loop ends
	case <-ctx.Done():
	}
	return fetchResult[T]{err: context.Cause(ctx)}
}

// beginStall tells the trace, the statistics and the pacer that the loop is about to block.
func (it *iteration[T]) beginStall(ctx context.Context, waitStart time.Time) *trace.Region {
	region := trace.StartRegion(ctx, "shardfeed.wait")
	it.loader.beginWait(it, waitStart)
	it.pacer.Block(waitStart)
	return region
}

// endStall tells the pacer and the trace that the loop is no longer blocked. received is nil if it got no batch.
// deliver ends the wait in the statistics.
func (it *iteration[T]) endStall(region *trace.Region, received *task[T]) {
	it.pacer.Unblock(received != nil)
	region.End()
}

// yieldBatch runs the loop body and then releases the batch. It reports whether the loop continues.
func (it *iteration[T]) yieldBatch(t *task[T], value T, bodyStart time.Time, yield func(T, error) bool) bool {
	defer t.release(value) // even if the body panics
	defer func() { it.loader.recordWork(time.Since(bodyStart)) }()
	t.transferDelivery(value)
	return yield(value, nil)
}
