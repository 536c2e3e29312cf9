package pipeline

import (
	"slices"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/rows/accumulation"
	"github.com/shardfeed/shardfeed/sampler"
)

// This file implements gradient accumulation (Config.Accumulation). The sampler, the run state and the streams
// work only in optimizer steps. A stepSplitter divides this rank's share of an optimizer step into the batches
// that the training loop receives. For example, with a BatchSize of 4 and an Accumulation of 3, the rank gets 12
// samples per optimizer step, and batch 7 of the epoch contains samples 4 to 7 of optimizer step 2.
//
// A cursor (a saved position) counts batches. splitCursor converts it back to optimizer steps.

// stepSplitter divides the optimizer steps of a rank into batches. Its zero value leaves them whole.
type stepSplitter struct {
	accumulation.Shape                     // provides Batches, the number of batches in a full optimizer step
	fullSteps          int                 // the number of full optimizer steps in an epoch
	lastBatches        int                 // the number of batches in the short step that follows them, or 0
	size               int                 // the number of samples in a full batch
	sampler            sampler.Distributed // computes the optimizer steps
}

// divideUp returns a/b, rounded up.
func divideUp(a, b int) int { return (a + b - 1) / b }

// accumulates reports whether an optimizer step has several batches.
func (s stepSplitter) accumulates() bool { return s.Batches > 1 }

// stepOf returns the optimizer step that contains the batch with the given index.
func (s stepSplitter) stepOf(index int) int { return index / max(1, s.Batches) }

// stepsOf returns an upper bound on the number of optimizer steps that consecutive batches belong to. It adds one
// because they may begin in the middle of a step: with 3 batches per step, batches 2 to 4 belong to two steps.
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
		stepIndex := s.stepOf(index)
		cached := &recent[stepIndex%len(recent)]
		step := cached.Load()
		if step == nil || step.Index != stepIndex {
			step = new(stepAt(stepIndex))
			cached.Store(step)
		}
		return s.batchOf(*step, index)
	}
}

// batchOf extracts one batch from an optimizer step. index is the index of the batch within the epoch.
func (s stepSplitter) batchOf(step batch.Step, index int) batch.Step {
	samples := step.Samples
	indexInStep := index % s.Batches
	var from, to int              // the batch is samples[from:to]
	if step.Index < s.fullSteps { // a full step is divided evenly
		from = indexInStep * len(samples) / s.Batches
		to = (indexInStep + 1) * len(samples) / s.Batches
	} else { // the short step at the end of the epoch
		// No batch may be empty, so a rank with fewer samples than batches repeats its last sample, as padding.
		missing := max(0, s.lastBatches-len(samples))
		lastSample := samples[len(samples)-1:]
		samples = slices.Concat(samples, slices.Repeat(lastSample, missing))
		from = s.startInShortStep(indexInStep, len(samples))
		to = s.startInShortStep(indexInStep+1, len(samples))
	}
	// The step's real samples come first, and the rest are padding. With 5 real samples, samples[4:8] has 3 of padding.
	realSamples := step.Rows()
	padded := max(0, to-max(from, realSamples))
	return batch.Step{Epoch: step.Epoch, Index: index, Samples: slices.Clone(samples[from:to]), Padded: padded}
}

// startInShortStep returns the offset at which a batch begins in a short step with the given number of rows. Each
// batch is as full as possible, but leaves one row for each later batch. For example, 6 rows in 3 batches of size 4
// are divided into 4, 1 and 1.
func (s stepSplitter) startInShortStep(indexInStep, rows int) int {
	batchesLeft := s.lastBatches - indexInStep
	if batchesLeft == 0 { // the caller asks where the last batch ends
		return rows
	}
	return min(indexInStep*s.size, rows-batchesLeft)
}

// splitCursor converts a cursor that counts batches to one that counts completed optimizer steps. within is the
// number of batches already completed in the next optimizer step, and shape describes the accumulation settings
// of the saved run. A cursor without accumulation is returned unchanged.
func splitCursor(c sampler.Cursor) (optimizer sampler.Cursor, within int, shape accumulation.Shape, err error) {
	optimizer = c
	// The saved Order string includes the accumulation settings. Separate them from the rest.
	if shape, optimizer.Order, err = accumulation.Parse(c.Order); err != nil {
		return c, 0, shape, err
	}
	if c.Step > 0 { // a negative step is left for sampler.Distributed.Resume to reject
		optimizer.Step, within = shape.Steps(c.Step)
	}
	return optimizer, within, shape, nil
}
