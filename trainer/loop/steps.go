package loop

import (
	"iter"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/rows/accumulation"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/sampler"
)

// epochSteps returns the number of steps in an epoch. It is the same on all ranks.
func epochSteps(order sampler.Distributed, dropLast bool) int {
	if !dropLast {
		return order.Steps()
	}
	plan := order.Batches()
	plan.DropLast = true
	return plan.Steps()
}

// epochBatches returns the number of batches in one epoch of data. If data is a pipeline with gradient accumulation,
// each step of order consists of several batches.
func epochBatches(data any, order sampler.Distributed, dropLast bool) int {
	steps, shape := epochSteps(order, dropLast), accumulationShape(data)
	if shape.Epoch == 0 {
		return steps * shape.Batches
	}
	return min(steps*shape.Batches, shape.Epoch)
}

// accumulationShape describes how data splits each sampler step into batches for gradient accumulation. There is one
// batch per step unless data is a pipeline with Config.Accumulation set.
func accumulationShape(data any) accumulation.Shape {
	if p, ok := data.(streamPipeline); ok {
		if shape, _, err := accumulation.Parse(p.Cursor(batch.Step{Index: -1}).Order); err == nil {
			return shape
		}
	}
	return accumulation.Shape{Batches: 1}
}

// cursorAt returns a cursor positioned after the first batchesDone batches of the given epoch.
func (t *training) cursorAt(epoch, batchesDone int) sampler.Cursor {
	at := t.Order.Cursor(epoch, batchesDone)
	at.Order = t.shape.Order(at.Order)
	return at
}

// plan returns the sequence of training steps for this rank, honoring Run.DropLast.
func (t *training) plan() loader.Plan {
	plan := planOrDefault(t.Data, t.Order.Batches())
	if t.DropLast && !dropsLast(t.Data) {
		return truncatedPlan{plan, t.stepsPerEpoch}
	}
	return plan
}

// planOrDefault returns data's plan if data is a pipeline, because the pipeline's cache prefetches according to that
// plan. Otherwise it returns fallback.
func planOrDefault(data Data, fallback loader.Plan) loader.Plan {
	if p, ok := data.(pipeline); ok {
		return p.Plan()
	}
	return fallback
}

// truncatedPlan wraps a loader.Plan, and limits each epoch to maxSteps steps.
type truncatedPlan struct {
	plan     loader.Plan
	maxSteps int
}

func (s truncatedPlan) Epoch(epoch, skip int) iter.Seq[batch.Step] {
	return func(yield func(batch.Step) bool) {
		for step := range s.plan.Epoch(epoch, skip) {
			if step.Index >= s.maxSteps || !yield(step) {
				return
			}
		}
	}
}

// fillMissingSteps yields batches, inserting an empty batch for each step in which this rank has no samples. This
// keeps the ranks in lockstep when the samples do not divide evenly among them.
func (t *training) fillMissingSteps(batches iter.Seq2[*batch.Batch, error]) iter.Seq2[*batch.Batch, error] {
	return func(yield func(*batch.Batch, error) bool) {
		next := t.position.Epoch*t.stepsPerEpoch + t.position.Step
		empty := func() *batch.Batch {
			return &batch.Batch{Step: batch.Step{Epoch: next / t.stepsPerEpoch, Index: next % t.stepsPerEpoch}}
		}
		for b, err := range batches {
			if err != nil {
				yield(empty(), err)
				return
			}
			for ; next < b.Epoch*t.stepsPerEpoch+b.Index; next++ {
				if !yield(empty(), nil) {
					return
				}
			}
			if !yield(b, nil) {
				return
			}
			next++
		}
		for ; next < t.Epochs*t.stepsPerEpoch; next++ {
			if !yield(empty(), nil) {
				return
			}
		}
	}
}
