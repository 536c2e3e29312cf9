package pipeline

import (
	"slices"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/rows/accumulation"
	"github.com/shardfeed/shardfeed/sampler"
)

// This file implements Config.Accumulation. The sampler, the run state and the streams of a plan know
// only the optimizer's steps. A stepSplitter divides this rank's share of such a step into the batches
// that the loop gets. With a BatchSize of 4 and an Accumulation of 3, the sampler gives the rank 12
// samples in each step, and batch 7 of the epoch has samples 4 to 7 of optimizer step 2.
//
// Cursors count batches. splitCursor turns one back into optimizer steps.

// stepSplitter divides the optimizer steps of a rank into batches. Its zero value leaves them whole.
type stepSplitter struct {
	accumulation.Shape
	whole   int // the number of full optimizer steps in an epoch
	last    int // the number of batches in the short step that follows them, or 0
	size    int // of a batch
	sampler sampler.Distributed
}

func divideUp(a, b int) int { return (a + b - 1) / b }

// accumulates reports whether an optimizer step has several batches.
func (s stepSplitter) accumulates() bool { return s.Batches > 1 }

// stepOf returns the optimizer step that has a batch.
func (s stepSplitter) stepOf(index int) int { return index / max(1, s.Batches) }

// stepsOf returns an upper bound on the number of optimizer steps that consecutive batches belong to.
func (s stepSplitter) stepsOf(batches int) int {
	if !s.accumulates() {
		return batches
	}
	return divideUp(batches, s.Batches) + 1
}

// batchesAt turns a function that returns optimizer steps into one that returns batches. It caches the
// last two steps, since workers ask for the batches of a step at about the same time.
func (s stepSplitter) batchesAt(stepAt func(int) batch.Step) func(index int) batch.Step {
	var recent [2]atomic.Pointer[batch.Step]
	return func(index int) batch.Step {
		number := s.stepOf(index)
		kept := &recent[number%len(recent)]
		step := kept.Load()
		if step == nil || step.Index != number {
			step = new(stepAt(number))
			kept.Store(step)
		}
		return s.batchOf(*step, index)
	}
}

// batchOf returns the batch with an index in the epoch. step is its optimizer step.
func (s stepSplitter) batchOf(step batch.Step, index int) batch.Step {
	samples, j := step.Samples, index%s.Batches
	start := func(j int) int { return j * len(samples) / s.Batches }
	if step.Index >= s.whole {
		// A rank with fewer rows than batches repeats its last row, as padding.
		missing := max(0, s.last-len(samples))
		samples = slices.Concat(samples, slices.Repeat(samples[len(samples)-1:], missing))
		start = func(j int) int {
			if j == s.last {
				return len(samples)
			}
			return min(j*s.size, len(samples)-(s.last-j)) // each later batch needs a row
		}
	}
	from, to := start(j), start(j+1)
	padded := max(0, to-max(from, step.Rows()))
	return batch.Step{Epoch: step.Epoch, Index: index, Samples: slices.Clone(samples[from:to]), Padded: padded}
}

// splitCursor returns the cursor of a run's optimizer, which counts finished optimizer steps, and the
// batches of the next one that are done. A cursor without accumulation is returned as it is.
func splitCursor(c sampler.Cursor) (optimizer sampler.Cursor, within int, shape accumulation.Shape, err error) {
	optimizer = c
	if shape, optimizer.Order, err = accumulation.Parse(c.Order); err != nil {
		return c, 0, shape, err
	}
	if c.Step > 0 { // sampler.Distributed.Resume refuses a negative one
		optimizer.Step, within = shape.Steps(c.Step)
	}
	return optimizer, within, shape, nil
}
