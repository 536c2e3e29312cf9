// Package batch converts between Go values and batches of training data. [Scan] decodes the rows of
// a [Batch] into structs, and [FromStructs] does the reverse. For tensors, read a column without copying it
// with [Batch.Column] and [View], and build a batch with [From]. To load values of any other type, use
// [Slice] if they are in memory, or [Collate] to read them in parallel.
//
// A [Plan] groups a sequence of samples into steps, as PyTorch's BatchSampler does. Most programs get
// their plan from sampler.Distributed.Batches. A [Step] lists the samples that one rank (training process)
// reads at a time. A Batch holds their data. All its columns share one buffer, called a slab, so a single
// call can copy the batch to a device.
package batch

import (
	"fmt"
	"iter"
	"math"
)

// Step is what one rank reads in one step of an epoch.
type Step struct {
	Epoch, Index int   // Index counts from 0 within the epoch
	Samples      []int // sample indices, in the order of the batch's rows
	// Padded is the number of padding samples at the end: duplicates that even out the ranks' batches.
	// Exclude them from loss, gradients and metrics.
	Padded int
	// Groups is set if the samples form groups, such as documents packed into one row.
	// Group g consists of Samples[Groups[g]:Groups[g+1]].
	Groups []int
}

// Rows returns the number of samples without padding.
func (s Step) Rows() int { return len(s.Samples) - s.Padded }

// Plan groups the samples of one rank into steps. sampler.Distributed.Batches
// returns one.
type Plan struct {
	// Samples yields the sample indices of an epoch, omitting the first skip samples.
	Samples func(epoch, skip int) iter.Seq[int]
	// Len is the number of samples in an epoch, including padding. If it is 0,
	// Steps counts the samples.
	Len int
	// Padded is the number of padding samples at the end of an epoch.
	Padded int
	// Size is the number of samples that this rank reads in a step.
	Size int
	// DropLast omits the last step of an epoch if it is short.
	DropLast bool
	// Group is set if Samples yields the indices of groups, such as packed rows, instead of samples.
	// It returns a function that lists the samples of a group. Len, Padded and Size then count groups.
	Group func(epoch int) (samples func(group int) []int)
	// Leftover is the number of samples or groups in this rank's last step, if that step is incomplete
	// on any rank. DropLast omits them even if this rank's batch is full, so that all ranks have the
	// same number of steps. For example, if Size is 4 and two ranks end with 4 and 3 samples, their
	// Leftover is 4 and 3, and both drop that step.
	Leftover int
}

// Steps returns the number of steps in an epoch. If Len is 0, each call ranges
// over the samples of epoch 0 to count them.
//
// Steps panics if Size is below 1 or Len is negative, and if it has counted
// 100 million samples without an end.
func (p Plan) Steps() int {
	p.checkSize()
	n := p.Len
	if n < 0 {
		panic(fmt.Sprintf("batch: invalid Plan.Len %d: must not be negative", n))
	}
	if n == 0 && p.Samples != nil {
		n = p.count()
	}
	if p.DropLast {
		return max(0, n-p.Leftover) / p.Size
	}
	if n%p.Size == 0 {
		return n / p.Size
	}
	return n/p.Size + 1
}

// count returns the number of samples in epoch 0.
func (p Plan) count() (n int) {
	const limit = 100_000_000 // counting this many takes about a second
	for range p.Samples(0, 0) {
		n++
		if n > limit {
			panic("batch: Plan.Len is 0, and Plan.Samples is infinite or too long to count; " +
				"set Len to the number of samples in an epoch")
		}
	}
	return n
}

func (p Plan) checkSize() {
	if p.Size < 1 {
		panic(fmt.Sprintf("batch: invalid Plan.Size %d: must be at least 1", p.Size))
	}
}

// Epoch yields the steps of the epoch, starting at step index skip. Each step owns
// its Samples. Epoch panics if Size is below 1, or Padded or skip is negative.
func (p Plan) Epoch(epoch, skip int) iter.Seq[Step] {
	p.checkSize()
	switch {
	case p.Padded < 0:
		panic(fmt.Sprintf("batch: invalid Plan.Padded %d: must not be negative", p.Padded))
	case skip < 0:
		panic(fmt.Sprintf("batch: invalid skip %d: must not be negative", skip))
	}
	if p.Group == nil {
		return p.steps(epoch, skip)
	}
	return func(yield func(Step) bool) {
		samples := p.Group(epoch)
		for step := range p.steps(epoch, skip) {
			if !yield(step.expand(samples)) {
				return
			}
		}
	}
}

// expand replaces the group indices in s.Samples with the samples of those groups.
func (s Step) expand(samples func(group int) []int) Step {
	groups, padded := s.Samples, s.Padded
	s.Samples = nil
	s.Padded = 0
	s.Groups = make([]int, 1, len(groups)+1)
	for i, group := range groups {
		members := samples(group)
		s.Samples = append(s.Samples, members...)
		s.Groups = append(s.Groups, len(s.Samples))
		if i >= len(groups)-padded {
			s.Padded += len(members)
		}
	}
	return s
}

// steps splits the output of p.Samples into steps, without expanding groups.
func (p Plan) steps(epoch, skip int) iter.Seq[Step] {
	return func(yield func(Step) bool) {
		if skip > math.MaxInt/p.Size {
			return // skip*Size overflows: the epoch is shorter
		}
		end := math.MaxInt // index of the first step that DropLast omits because of Leftover, if any
		if p.DropLast && p.Leftover > 0 {
			end = p.Steps()
		}

		// The last p.Padded samples are padding, but the end is not known in advance. So hold each step
		// back until p.Padded more samples have arrived, which proves that it contains no padding.
		index := skip
		samples := p.buffer()
		for sample := range p.Samples(epoch, skip*p.Size) {
			samples = append(samples, sample)
			if len(samples)-p.Padded < p.Size {
				continue
			}
			if index >= end || !yield(Step{Epoch: epoch, Index: index, Samples: samples[:p.Size:p.Size]}) {
				return
			}
			index++
			samples = append(p.buffer(), samples[p.Size:]...)
		}

		// Yield the samples that were held back: fewer than p.Size real ones, and then the padding.
		// For example, with Size 4 and Padded 3, [a b c P P P] becomes the steps [a b c P] and [P P].
		for len(samples) > 0 {
			n := min(p.Size, len(samples))
			if n < p.Size && p.DropLast {
				return
			}
			// All real samples fit in the first of these steps, so whatever follows this step is padding.
			// This step gets the rest of the padding, up to its length. In the example, the first step
			// gets 3-2 = 1, and the second gets min(2, 3-0) = 2.
			laterPadding := len(samples) - n
			step := Step{Epoch: epoch, Index: index, Samples: samples[:n:n], Padded: min(n, p.Padded-laterPadding)}
			if index >= end || !yield(step) {
				return
			}
			index++
			samples = samples[n:]
		}
	}
}

// buffer returns an empty slice with capacity for a step and the padding after it. The limit saves
// memory if Size is much larger than the epoch.
func (p Plan) buffer() []int {
	const enough = 1 << 16
	return make([]int, 0, min(p.Size, enough)+min(p.Padded, enough))
}
