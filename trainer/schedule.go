package trainer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/trainer/internal/modelstate"
	"github.com/shardfeed/shardfeed/trainer/internal/schedule"
)

// This file runs a step's collectives on a GPU's streams; see package schedule. Such a step has two rounds of messages
// between the hosts: the list of collectives, and the reports. It waits for the GPU twice: for the loss, and for the
// end of the collectives, without which a failure could reach the weights.

// scheduledStep is the state of a step whose collectives the ranks have agreed on.
type scheduledStep struct {
	schedule.Step
	hasEnded      bool
	buffersAreDue bool // whether the broadcast of the buffers is in the list, and has not been queued
}

// chooseScheduler sets d.scheduler if the model and the group of every rank can schedule their collectives.
func (d *DDP[B]) chooseScheduler(ctx context.Context) error {
	if d.value.Device() == nil {
		return nil
	}
	g, ok := d.group.(schedule.Group)
	ok = ok && g.CanSchedule(d.group) && modelstate.OfModel(d.params).SchedulingModel == any(d.model)
	all, err := Gather(ctx, d.group, ok)
	if err != nil {
		return fmt.Errorf("trainer: failed to compare the ranks' types of models: %w", err)
	}
	if !slices.Contains(all, false) {
		d.scheduler = g
	}
	return nil
}

// runModel calls f, which runs a training pass of the model on the given number of rows. If the pass is part of a
// scheduled step that makes no update, runModel also finishes that step.
func (d *DDP[B]) runModel(ctx context.Context, rows int, makesUpdate bool, f func() error) (err error) {
	if d.scheduler == nil {
		return d.callModel(f)
	}
	state := modelstate.OfModel(d.params)
	state.BeginStep = func(ctx context.Context, stages []schedule.Stage) (schedule.Step, error) {
		err := d.beginScheduledStep(ctx, stages, rows, makesUpdate)
		return d.scheduled.Step, err
	}
	err = d.callModel(f)
	state.BeginStep = nil
	if makesUpdate {
		return err
	}
	defer func() { d.dropScheduledStep(err) }()
	if err == nil {
		d.endScheduledStep(nil)
		err = d.waitForScheduledStep(ctx)
	}
	return err
}

// beginScheduledStep lists the collectives of a pass with the given stages, and agrees on them with the other ranks.
// It leaves d.scheduled empty if there are none, or if a layer communicates through another group.
func (d *DDP[B]) beginScheduledStep(ctx context.Context, stages []schedule.Stage, rows int, makesUpdate bool) error {
	var calls []schedule.Call
	buckets := d.reducer.buckets
	if !makesUpdate {
		buckets = nil
	}
	for _, stage := range stages {
		for len(buckets) > 0 && slices.Contains(stage.Ready, buckets[0].params[0]) {
			if isFirst := len(buckets) == len(d.reducer.buckets); isFirst && d.buffers.Len() > 0 {
				calls = append(calls, callOn(schedule.Buffers, d.buffers)) // the forward pass has updated them
			}
			calls = append(calls, callOn(schedule.Gradients, d.reducer.gradients(&buckets[0])))
			buckets = buckets[1:]
		}
		if stage.Group == nil {
			continue
		}
		if !d.scheduler.CanSchedule(stage.Group) {
			return nil
		}
		calls = append(calls, stage.Statistics)
	}
	if len(calls) == 0 {
		return nil
	}
	step, err := d.scheduler.BeginStep(ctx, calls, schedule.Rows{Step: uint32(rows), Update: uint32(d.rows + rows)})
	if err != nil {
		return fmt.Errorf("trainer: the ranks could not begin step %d together: %w", d.steps, err)
	}
	d.scheduled = scheduledStep{Step: step, buffersAreDue: makesUpdate && d.buffers.Len() > 0}
	return nil
}

func callOn(kind schedule.Kind, v Floats) schedule.Call {
	return schedule.Call{Kind: kind, Addr: v.Addr(), Len: v.Len()}
}

// beginFlush schedules an update without a pass. Its collectives are those of a pass without statistics.
func (d *DDP[B]) beginFlush(ctx context.Context) error {
	if d.scheduler == nil {
		return nil
	}
	return d.beginScheduledStep(ctx, []schedule.Stage{{Ready: d.trained}}, 0, true)
}

// allReduce starts summing a bucket of gradients. In a scheduled step, there is nothing to wait for until its end.
func (d *DDP[B]) allReduce(ctx context.Context, v Floats) (wait func() error, err error) {
	s := &d.scheduled
	if s.Step == nil {
		return d.group.AllReduce(ctx, v)
	}
	if s.buffersAreDue {
		s.buffersAreDue = false
		if err := s.Queue(ctx, callOn(schedule.Buffers, d.buffers)); err != nil {
			return nil, err
		}
	}
	return func() error { return nil }, s.Queue(ctx, callOn(schedule.Gradients, v))
}

// endScheduledStep queues the end of the scheduled step, if one is open. after, if not nil, queues computation that
// needs the results of all collectives. If that fails, waitForScheduledStep returns the error.
func (d *DDP[B]) endScheduledStep(after func() error) {
	s := &d.scheduled
	if s.Step == nil || s.hasEnded {
		return
	}
	err := s.Join()
	if err == nil && after != nil {
		err = after()
	}
	s.hasEnded = true
	s.End(err)
}

func (d *DDP[B]) waitForScheduledStep(ctx context.Context) error {
	if d.scheduled.Step == nil {
		return nil
	}
	if err := d.scheduled.Wait(ctx); err != nil {
		return fmt.Errorf("trainer: failed to sum the gradients or statistics of step %d: %w", d.steps, err)
	}
	return nil
}

// dropScheduledStep forgets the scheduled step. If the step has not reached its end, it is ended with cause, which is
// nil after a panic.
func (d *DDP[B]) dropScheduledStep(cause error) {
	if s := d.scheduled; s.Step != nil && !s.hasEnded {
		s.End(cmp.Or(cause, errors.New("trainer: a training step was interrupted by a panic")))
	}
	d.scheduled = scheduledStep{}
}

// queueNorm lets a built-in optimizer queue the norm of the gradients, so that the wait for the step covers it.
func (d *DDP[B]) queueNorm() error {
	if d.builtin == nil || d.cfg.FindUnused { // with FindUnused, only the reports tell which parameters count
		return nil
	}
	return d.builtin.QueueNorm(Update{Step: d.steps, Grad: d.grad, Params: d.usedParams(nil)})
}
