package engine

import (
	"slices"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/intmath"
	"github.com/shardfeed/shardfeed/internal/rows/accumulation"
	"github.com/shardfeed/shardfeed/sampler"
)

// This file implements gradient accumulation (Config.Accumulation). The sampler and the streams work only in
// optimizer steps. A stepSplitter divides this rank's share of an optimizer step into the batches that the training
// loop receives. For example, with a BatchSize of 4 and an Accumulation of 3, the rank gets 12 samples per optimizer
// step, and batch 7 of the epoch contains samples 4 to 7 of optimizer step 2.
//
// An epoch consists of full optimizer steps, and possibly one partial step with the remaining samples. All ranks must
// divide the partial step into the same number of batches. For example, take 60 samples and 2 ranks with the settings
// above. There are 2 full steps of 24 samples, and a partial one of 12, which is 2 batches on each rank. So the epoch
// has 2*3 + 2 = 8 batches.

// stepSplitter splits each of a rank's optimizer steps into batches for gradient accumulation. The zero value means
// no accumulation: one batch per optimizer step.
type stepSplitter struct {
	accumulation.Shape                     // provides Batches, the number of batches in a full optimizer step
	fullSteps          int                 // the number of full optimizer steps in an epoch
	partialStepBatches int                 // the number of batches in the final, partial optimizer step, or 0
	batchSize          int                 // the number of samples in a full batch
	sampler            sampler.Distributed // computes the optimizer steps
}

// applyAccumulation updates p for gradient accumulation by splitting each optimizer step into c.Accumulation batches.
// Afterwards, p.steps counts batches instead of optimizer steps, and p.batches.Size is the size of one batch.
func (p *samplingPlan) applyAccumulation(c Config) {
	optimizerSteps := p.steps                             // on this rank
	fullSteps := p.sampler.Order.Len() / p.sampler.Global // Global is the samples per step, on all ranks together
	batchSize := intmath.CeilDiv(p.batches.Size, c.Accumulation)
	s := stepSplitter{fullSteps: fullSteps, batchSize: batchSize, sampler: p.sampler}

	// The partial step is normally kept. With DropLast, the plan includes it only if padding has filled it.
	planHasPartialStep := optimizerSteps > fullSteps
	keepsPartialStep := !c.DropLast || planHasPartialStep
	if keepsPartialStep {
		s.partialStepBatches = p.partialStepBatchCount(c.Accumulation)
	}
	// Tail specifies what happens to samples that don't divide evenly among the ranks. With Uneven, this rank may get
	// no row of the partial step. It then pads instead, so that it has as many batches as the other ranks.
	rankHasOnlyFullSteps := optimizerSteps == fullSteps
	if p.sampler.Tail == sampler.Uneven && rankHasOnlyFullSteps {
		s.sampler.Tail = sampler.Pad
	}
	batchesPerEpoch := fullSteps*c.Accumulation + s.partialStepBatches
	s.Shape = accumulation.Shape{Batches: c.Accumulation, Ranks: max(1, c.World), Epoch: batchesPerEpoch}

	p.splitter = s
	p.steps = batchesPerEpoch
	p.batches.Size = s.batchSize
}

// partialStepBatchCount returns the number of batches in the partial optimizer step at the end of an epoch, at most
// batchesPerStep. All ranks must get the same result, so it divides the largest row count of any rank by the smallest
// batch size of any rank.
func (p *samplingPlan) partialStepBatchCount(batchesPerStep int) int {
	world := max(1, p.sampler.World)
	smallestShare := sampler.PerRank(p.sampler.Global, world, world-1) // the last rank's rows in a full step
	smallestBatch := intmath.CeilDiv(smallestShare, batchesPerStep)
	return min(batchesPerStep, intmath.CeilDiv(p.maxPartialStepRows(), smallestBatch))
}

// maxPartialStepRows returns the maximum number of rows that one rank can receive in the partial optimizer step at
// the end of an epoch.
func (p *samplingPlan) maxPartialStepRows() int {
	rows := p.sampler.Order.Len() % p.sampler.Global // for all ranks together
	world := max(1, p.sampler.World)
	if rows == 0 || p.sampler.Tail == sampler.Drop {
		return rows / world
	}
	if p.stream == nil {
		return intmath.CeilDiv(rows, world)
	}
	// Streams divide the global batch into a fixed number of shares, called slots (see endless.Order). Rounding can
	// give a rank one extra row if the ranks' shares are unequal, or do not line up with the slots (3 ranks, 8 slots).
	unequalShares := p.sampler.Global%world != 0
	misalignedSlots := p.stream.Slots%world != 0 && world%p.stream.Slots != 0
	if unequalShares || misalignedSlots {
		return min(rows, intmath.CeilDiv(rows, world)+1)
	}
	return intmath.CeilDiv(rows, world)
}

// enabled reports whether gradient accumulation is enabled, that is, whether there are multiple batches per optimizer
// step.
func (s stepSplitter) enabled() bool { return s.Batches > 1 }

// optimizerStep returns the index of the optimizer step that contains the given batch.
func (s stepSplitter) optimizerStep(batchIndex int) int { return batchIndex / max(1, s.Batches) }

// maxStepsSpanned returns an upper bound on the number of optimizer steps that n consecutive batches can span. The
// bound allows for the first batch being in the middle of a step.
func (s stepSplitter) maxStepsSpanned(n int) int {
	if !s.enabled() {
		return n
	}
	return intmath.CeilDiv(n, s.Batches) + 1
}

// newBatchLookup returns a function that looks up a batch by index during gradient accumulation. That function calls
// stepAt to get the whole optimizer step, and extracts the batch from it. It caches the last two optimizer steps,
// since workers request the batches of a step at about the same time.
func (s stepSplitter) newBatchLookup(stepAt func(int) batch.Step) func(index int) batch.Step {
	var recent [2]atomic.Pointer[batch.Step]
	return func(index int) batch.Step {
		stepIndex := s.optimizerStep(index)
		cached := &recent[stepIndex%len(recent)]
		step := cached.Load()
		if step == nil || step.Index != stepIndex {
			step = new(stepAt(stepIndex))
			cached.Store(step)
		}
		return s.extractBatch(*step, index)
	}
}

// extractBatch returns one batch of the given optimizer step. index is the batch's index within the epoch.
func (s stepSplitter) extractBatch(step batch.Step, index int) batch.Step {
	samples := step.Samples
	indexInStep := index % s.Batches
	var from, to int              // the batch is samples[from:to]
	if step.Index < s.fullSteps { // a full step is divided evenly
		from = indexInStep * len(samples) / s.Batches
		to = (indexInStep + 1) * len(samples) / s.Batches
	} else { // the partial step at the end of the epoch
		// No batch may be empty, so a rank with fewer samples than batches repeats its last sample, as padding.
		missing := max(0, s.partialStepBatches-len(samples))
		lastSample := samples[len(samples)-1:]
		samples = slices.Concat(samples, slices.Repeat(lastSample, missing))
		from = s.partialStepOffset(indexInStep, len(samples))
		to = s.partialStepOffset(indexInStep+1, len(samples))
	}
	// The step's real samples come first, and the rest are padding. With 5 real samples, samples[4:8] has 3 of padding.
	realSamples := step.Rows()
	padded := max(0, to-max(from, realSamples))
	return batch.Step{Epoch: step.Epoch, Index: index, Samples: slices.Clone(samples[from:to]), Padded: padded}
}

// partialStepOffset returns the row offset of batch indexInStep within an epoch's final, partial optimizer step,
// which contains totalRows rows. Earlier batches are filled first, but every batch gets at least one row. For
// example, 6 rows in 3 batches of size 4 are divided into 4, 1 and 1.
func (s stepSplitter) partialStepOffset(indexInStep, totalRows int) int {
	batchesLeft := s.partialStepBatches - indexInStep
	if batchesLeft == 0 { // the caller asks where the last batch ends
		return totalRows
	}
	return min(indexInStep*s.batchSize, totalRows-batchesLeft)
}
