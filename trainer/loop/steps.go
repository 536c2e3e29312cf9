package loop

import (
	"cmp"
	"iter"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/handle"
	"github.com/shardfeed/shardfeed/internal/rows/accumulation"
	"github.com/shardfeed/shardfeed/internal/rows/fingerprint"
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

// planOf returns the plan of data, or false if data is not a pipeline.
func planOf(data any) (plan handle.Plan, ok bool) {
	if p, isPipeline := data.(pipeline); isPipeline {
		plan, ok = p.Plan().(handle.Plan)
	}
	return plan, ok
}

// epochBatches returns the number of batches in the given epoch of data. If data is a pipeline with gradient
// accumulation, each step of order consists of several batches.
func epochBatches(data any, order sampler.Distributed, dropLast bool, epoch int) int {
	if plan, ok := planOf(data); ok {
		order = plan.SamplerAt(epoch)
	}
	steps, shape := epochSteps(order, dropLast), accumulationShape(data, epoch)
	if shape.Epoch == 0 {
		return steps * shape.Batches
	}
	return min(steps*shape.Batches, shape.Epoch)
}

// accumulationShape describes how data splits each sampler step of an epoch into batches for gradient accumulation.
// There is one batch per step unless data is a pipeline with Config.Accumulation set.
func accumulationShape(data any, epoch int) accumulation.Shape {
	if p, ok := seekerOf(data); ok {
		if shape, _, err := accumulation.Parse(fingerprint.Trim(p.Cursor(batch.Step{Epoch: epoch, Index: -1}).Order)); err == nil {
			return shape
		}
	}
	return accumulation.Shape{Batches: 1}
}

// cursorAt returns a cursor positioned after the first batchesDone batches of the given epoch of data. shape is the
// result of accumulationShape.
func cursorAt(data any, order sampler.Distributed, shape accumulation.Shape, epoch, batchesDone int) sampler.Cursor {
	if plan, ok := planOf(data); ok {
		return plan.CursorAt(epoch, batchesDone)
	}
	at := order.Cursor(epoch, batchesDone)
	at.Order = shape.Order(at.Order)
	return at
}

// moveTo sets the run's position to after the first batchesDone batches of the given epoch.
func (t *training) moveTo(epoch, batchesDone int) {
	t.position = cursorAt(t.Data, t.Order, t.shape, epoch, batchesDone)
}

// epochLengths has the number of batches in each epoch of a run.
type epochLengths struct {
	firstEpoch   int // the epoch in which the run starts or resumes
	first, later int // the batches in that epoch, and in each later one
}

func newEpochLengths(data any, order sampler.Distributed, dropLast bool, firstEpoch int) epochLengths {
	return epochLengths{firstEpoch, epochBatches(data, order, dropLast, firstEpoch), epochBatches(data, order, dropLast, firstEpoch+1)}
}

func (l epochLengths) of(epoch int) int {
	if epoch == l.firstEpoch {
		return l.first
	}
	return l.later
}

// plan returns the sequence of training steps for this rank, honoring Run.DropLast.
func (t *training) plan() loader.Plan {
	plan := planOrDefault(t.Data, t.Order.Batches())
	if t.DropLast && !dropsLast(t.Data) {
		return truncatedPlan{plan, t.lengths}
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

// truncatedPlan wraps a loader.Plan, and limits the number of steps in each epoch.
type truncatedPlan struct {
	plan    loader.Plan
	lengths epochLengths
}

func (s truncatedPlan) Epoch(epoch, skip int) iter.Seq[batch.Step] {
	return func(yield func(batch.Step) bool) {
		for step := range s.plan.Epoch(epoch, skip) {
			if step.Index >= s.lengths.of(epoch) || !yield(step) {
				return
			}
		}
	}
}

// fillMissingSteps yields batches, inserting an empty batch for each step in which this rank has no samples. This
// keeps the ranks in lockstep when the samples do not divide evenly among them.
func (t *training) fillMissingSteps(batches iter.Seq2[*batch.Batch, error]) iter.Seq2[*batch.Batch, error] {
	return func(yield func(*batch.Batch, error) bool) {
		next := batch.Step{Epoch: t.position.Epoch, Index: t.position.Step}
		empty := func() *batch.Batch { return &batch.Batch{Step: next} }
		advance := func() {
			if next.Index++; next.Index >= t.lengths.of(next.Epoch) {
				next = batch.Step{Epoch: next.Epoch + 1}
			}
		}
		for b, err := range batches {
			if err != nil {
				yield(empty(), err)
				return
			}
			for ; cmp.Or(next.Epoch-b.Epoch, next.Index-b.Index) < 0; advance() {
				if !yield(empty(), nil) {
					return
				}
			}
			if !yield(b, nil) {
				return
			}
			advance()
		}
		for ; next.Epoch < t.Epochs; advance() {
			if !yield(empty(), nil) {
				return
			}
		}
	}
}
