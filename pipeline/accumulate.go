package pipeline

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
// An epoch consists of full optimizer steps, and possibly one short step with the remaining samples. All ranks must
// divide the short step into the same number of batches. For example, take 60 samples and 2 ranks with the settings
// above. There are 2 full steps of 24 samples, and a short one of 12, which is 2 batches on each rank. So the epoch
// has 2*3 + 2 = 8 batches.

// stepSplitter divides the optimizer steps of a rank into batches. Its zero value leaves them whole.
type stepSplitter struct {
	accumulation.Shape                     // provides Batches, the number of batches in a full optimizer step
	fullSteps          int                 // the number of full optimizer steps in an epoch
	partialStepBatches int                 // the number of batches in the short step that follows them, or 0
	batchSize          int                 // the number of samples in a full batch
	sampler            sampler.Distributed // computes the optimizer steps
}

// applyAccumulation converts a plan whose steps are optimizer steps into one whose steps are batches. In the example above,
// p.steps changes from 3 to 8, and p.batches.Size from 12 samples to 4.
func (p *samplingPlan) applyAccumulation(c Config) {
	optimizerSteps := p.steps                             // on this rank
	fullSteps := p.sampler.Order.Len() / p.sampler.Global // Global is the samples per step, on all ranks together
	batchSize := intmath.CeilDiv(p.batches.Size, c.Accumulation)
	s := stepSplitter{fullSteps: fullSteps, batchSize: batchSize, sampler: p.sampler}

	// The short step is normally kept. With DropLast, the plan includes it only if padding has filled it.
	planHasPartialStep := optimizerSteps > fullSteps
	keepsPartialStep := !c.DropLast || planHasPartialStep
	if keepsPartialStep {
		s.partialStepBatches = p.partialStepBatchCount(c.Accumulation)
	}
	// Tail says what happens to samples that don't divide evenly among the ranks. With Uneven, this rank may get no
	// row of the short step. It then pads instead, so that it has as many batches as the other ranks.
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

// partialStepBatchCount returns the number of batches into which every rank divides the short step. So that all ranks
// agree, it assumes the worst case: the most rows that any rank gets, in the smallest batches that any rank uses.
func (p *samplingPlan) partialStepBatchCount(batchesPerStep int) int {
	world := max(1, p.sampler.World)
	smallestShare := sampler.PerRank(p.sampler.Global, world, world-1) // the last rank's rows in a full step
	smallestBatch := intmath.CeilDiv(smallestShare, batchesPerStep)
	return min(batchesPerStep, intmath.CeilDiv(p.maxPartialStepRows(), smallestBatch))
}

// maxPartialStepRows returns the most rows that any rank can get from the short step, in any epoch.
func (p *samplingPlan) maxPartialStepRows() int {
	rows := p.sampler.Order.Len() % p.sampler.Global // for all ranks together
	world := max(1, p.sampler.World)
	if rows == 0 || p.sampler.Tail == sampler.Drop {
		return rows / world
	}
	if p.stream == nil {
		return intmath.CeilDiv(rows, world)
	}
	// Streams divide the global batch into a fixed number of shares, called slots (see sampler.Endless). Rounding can
	// give a rank one extra row if the ranks' shares are unequal, or do not line up with the slots (3 ranks, 8 slots).
	unequalShares := p.sampler.Global%world != 0
	misalignedSlots := p.stream.Slots%world != 0 && world%p.stream.Slots != 0
	if unequalShares || misalignedSlots {
		return min(rows, intmath.CeilDiv(rows, world)+1)
	}
	return intmath.CeilDiv(rows, world)
}

// enabled reports whether an optimizer step has several batches.
func (s stepSplitter) enabled() bool { return s.Batches > 1 }

// optimizerStep returns the optimizer step that contains the batch with the given index.
func (s stepSplitter) optimizerStep(batchIndex int) int { return batchIndex / max(1, s.Batches) }

// maxStepsSpanned returns an upper bound on the number of optimizer steps that consecutive batches belong to. It adds one
// because they may begin in the middle of a step: with 3 batches per step, batches 2 to 4 belong to two steps.
func (s stepSplitter) maxStepsSpanned(n int) int {
	if !s.enabled() {
		return n
	}
	return intmath.CeilDiv(n, s.Batches) + 1
}

// batchLookup turns a function that returns optimizer steps into one that returns batches. It caches the
// last two steps, since workers ask for the batches of a step at about the same time.
func (s stepSplitter) batchLookup(stepAt func(int) batch.Step) func(index int) batch.Step {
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

// extractBatch extracts one batch from an optimizer step. index is the index of the batch within the epoch.
func (s stepSplitter) extractBatch(step batch.Step, index int) batch.Step {
	samples := step.Samples
	indexInStep := index % s.Batches
	var from, to int              // the batch is samples[from:to]
	if step.Index < s.fullSteps { // a full step is divided evenly
		from = indexInStep * len(samples) / s.Batches
		to = (indexInStep + 1) * len(samples) / s.Batches
	} else { // the short step at the end of the epoch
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

// partialStepOffset returns the offset at which a batch begins in a short step with the given number of rows. Each
// batch is as full as possible, but leaves one row for each later batch. For example, 6 rows in 3 batches of size 4
// are divided into 4, 1 and 1.
func (s stepSplitter) partialStepOffset(indexInStep, totalRows int) int {
	batchesLeft := s.partialStepBatches - indexInStep
	if batchesLeft == 0 { // the caller asks where the last batch ends
		return totalRows
	}
	return min(indexInStep*s.batchSize, totalRows-batchesLeft)
}
