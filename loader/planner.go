package loader

import (
	"context"
	"errors"

	"github.com/shardfeed/shardfeed/internal/base/fault"
)

// A producer lists the steps of a run, which is one range loop over a loader's batches. It has its own goroutine.
// For each step, it waits for a free task, fills it in, and sends it. A task carries the step to a worker, and then
// carries the worker's batch to the loop.
//
// The planner starts at *at and keeps *at up to date, so that the failed step is known even after a panic.
type producer[T any] func(ctx context.Context, it *iteration[T], pos *stepPosition) error

// A stepPosition identifies a step by its epoch and its index within that epoch.
type stepPosition struct{ Epoch, Step int }

// runProducer runs a planner, beginning at step at. It then tells the workers and the loop that no more steps follow.
func (it *iteration[T]) runProducer(ctx context.Context, pos stepPosition, produce producer[T]) {
	// This error remains only if plan neither returns nor panics.
	err := errors.New("cannot get the next step because the step iterator called runtime.Goexit instead of returning")
	defer func() {
		if p := recover(); p != nil {
			err = fault.FromPanic(p)
		}
		if err != nil {
			it.producerErr = &Error{Epoch: pos.Epoch, Step: pos.Step, Err: err}
		}
		close(it.toFetch)
		close(it.toDeliver)
	}()
	err = produce(ctx, it, &pos)
}

// newEpochProducer returns the planner for Loader.Epochs, which stops before epoch end.
func newEpochProducer[T any](plan Plan, endEpoch int) producer[T] {
	return func(ctx context.Context, it *iteration[T], pos *stepPosition) error {
		for epoch, skip := pos.Epoch, pos.Step; epoch < endEpoch; epoch, skip = epoch+1, 0 {
			*pos = stepPosition{Epoch: epoch, Step: skip}
			sent, err := it.submitEpoch(ctx, plan, pos)
			if err != nil {
				return err
			}
			if isEmptyEpoch := skip == 0 && sent == 0; isEmptyEpoch {
				break // avoid an endless loop if no epoch has steps
			}
		}
		return nil
	}
}

// submitEpoch sends the steps from *at to the end of that epoch, and returns their number.
func (it *iteration[T]) submitEpoch(ctx context.Context, plan Plan, pos *stepPosition) (submitted int, err error) {
	// Some plans can compute any step from its index, with the function stepAt. For those, steps yields placeholders
	// without samples, which the workers complete in parallel. For other plans, steps are complete and stepAt is nil.
	steps, stepAt := epochSteps(plan, pos.Epoch, pos.Step)
	for step := range steps {
		*pos = stepPosition{Epoch: step.Epoch, Step: step.Index}
		t, err := it.awaitFreeTask(ctx)
		if err != nil {
			return submitted, err
		}
		t.step, t.stepAt = step, stepAt
		it.submit(t)
		submitted++
		pos.Step++
	}
	return submitted, nil
}

// awaitFreeTask waits for a free task. It fails once ctx has ended.
func (it *iteration[T]) awaitFreeTask(ctx context.Context) (*task[T], error) {
	select {
	case t := <-it.free:
		if ctx.Err() == nil { // select may choose this case even if ctx has ended
			return t, nil
		}
	case <-ctx.Done():
	}
	return nil, context.Cause(ctx)
}

// submit gives a task to the loop and the workers.
func (it *iteration[T]) submit(t *task[T]) {
	t.seq = int(it.submitted.Add(1)) - 1
	it.toDeliver <- t
	it.toFetch <- t
}
