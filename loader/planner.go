package loader

import (
	"context"
	"errors"

	"github.com/shardfeed/shardfeed/internal/base/fault"
)

// A planner lists the steps of a run, which is one range loop over a loader's batches. It has its own goroutine.
// For each step, it waits for a free task, fills it in, and sends it. A task carries the step to a worker, and then
// carries the worker's batch to the loop.
//
// The planner starts at *at and keeps *at up to date, so that the failed step is known even after a panic.
type planner[T any] func(ctx context.Context, r *run[T], at *stepPosition) error

// A stepPosition identifies a step by its epoch and its index within that epoch.
type stepPosition struct{ Epoch, Step int }

// runPlanner runs a planner, beginning at step at. It then tells the workers and the loop that no more steps follow.
func (r *run[T]) runPlanner(ctx context.Context, at stepPosition, plan planner[T]) {
	// This error remains only if plan neither returns nor panics.
	err := errors.New("cannot get the next step because the step iterator called runtime.Goexit instead of returning")
	defer func() {
		if p := recover(); p != nil {
			err = fault.FromPanic(p)
		}
		if err != nil {
			r.planErr = &Error{Epoch: at.Epoch, Step: at.Step, Err: err}
		}
		close(r.toFetch)
		close(r.toDeliver)
	}()
	err = plan(ctx, r, &at)
}

// planEpochs returns the planner for Loader.Epochs, which stops before epoch end.
func planEpochs[T any](plan Plan, end int) planner[T] {
	return func(ctx context.Context, r *run[T], at *stepPosition) error {
		for epoch, skip := at.Epoch, at.Step; epoch < end; epoch, skip = epoch+1, 0 {
			*at = stepPosition{Epoch: epoch, Step: skip}
			sent, err := r.sendEpoch(ctx, plan, at)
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

// sendEpoch sends the steps from *at to the end of that epoch, and returns their number.
func (r *run[T]) sendEpoch(ctx context.Context, plan Plan, at *stepPosition) (sent int, err error) {
	// Some plans can compute any step from its index, with the function stepAt. For those, steps yields placeholders
	// without samples, which the workers complete in parallel. For other plans, steps are complete and stepAt is nil.
	steps, stepAt := stepsOf(plan, at.Epoch, at.Step)
	for step := range steps {
		*at = stepPosition{Epoch: step.Epoch, Step: step.Index}
		t, err := r.awaitFreeTask(ctx)
		if err != nil {
			return sent, err
		}
		t.step, t.stepAt = step, stepAt
		r.send(t)
		sent++
		at.Step++
	}
	return sent, nil
}

// awaitFreeTask waits for a free task. It fails once ctx has ended.
func (r *run[T]) awaitFreeTask(ctx context.Context) (*task[T], error) {
	select {
	case t := <-r.free:
		if ctx.Err() == nil { // select may choose this case even if ctx has ended
			return t, nil
		}
	case <-ctx.Done():
	}
	return nil, context.Cause(ctx)
}

// send gives a task to the loop and the workers.
func (r *run[T]) send(t *task[T]) {
	t.number = int(r.planned.Add(1)) - 1
	r.toDeliver <- t
	r.toFetch <- t
}
