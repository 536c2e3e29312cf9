package loader

import (
	"context"
	"errors"

	"github.com/shardfeed/shardfeed/internal/base/fault"
)

// A producer generates the work for one range loop over a loader, on its own goroutine. For each batch, it waits for a
// free task, fills it in and submits it to the workers.
//
// The producer starts at *pos and keeps *pos up to date, so that the failed step is known even after a panic.
type producer[T any] func(ctx context.Context, it *iteration[T], pos *stepPosition) error

// A stepPosition identifies a step by its epoch and its index within that epoch.
type stepPosition struct{ Epoch, Step int }

// runProducer calls produce to schedule batches starting at pos, then closes the task queues to signal that no more
// will follow. If produce fails or panics, the error is saved for the consumer.
func (it *iteration[T]) runProducer(ctx context.Context, pos stepPosition, produce producer[T]) {
	// This error remains only if produce neither returns nor panics.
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

// newEpochProducer returns a producer that schedules the batches in plan for fetching, epoch by epoch, up to but not
// including endEpoch.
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

// submitEpoch submits a fetch task for each batch in plan from *pos to the end of that epoch, advancing *pos as it
// goes. It returns the number of tasks submitted.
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

// awaitFreeTask blocks until a task is available for reuse and returns it. It returns an error if ctx is cancelled.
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

// submit assigns t the next sequence number and queues it both for fetching by a worker and for in-order delivery to
// the consumer.
func (it *iteration[T]) submit(t *task[T]) {
	t.seq = int(it.submitted.Add(1)) - 1
	it.toDeliver <- t
	it.toFetch <- t
}
