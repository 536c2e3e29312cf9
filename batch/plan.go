package batch

import (
	"fmt"
	"iter"
	"math"
	"slices"
)

// Plan is a batch sampler: it groups the sample indices of one rank into steps. Most programs get one from
// sampler.Distributed.Batches.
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
	// Leftover is the number of samples or groups that DropLast omits on this rank, so that all ranks have the
	// same number of steps. It is the size of this rank's last step, if that step is incomplete on any rank.
	// For example, if Size is 4 and two ranks end with 4 and 3 samples, their Leftover is 4 and 3, and both
	// drop that step.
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
		n = p.countSamples()
	}
	if p.DropLast {
		return max(0, n-p.Leftover) / p.Size
	}
	if n%p.Size == 0 {
		return n / p.Size
	}
	return n/p.Size + 1
}

// countSamples returns the number of samples per epoch by iterating over epoch 0. It panics if there are more than 100
// million.
func (p Plan) countSamples() (n int) {
	const limit = 100_000_000 // counting this many takes about a second
	for range p.Samples(0, 0) {
		n++
		if n > limit {
			panic("batch: cannot determine the epoch length: Plan.Samples is infinite or too long to count; " +
				"set Plan.Len to the number of samples in an epoch")
		}
	}
	return n
}

func (p Plan) checkSize() {
	if p.Size < 1 {
		panic(fmt.Sprintf("batch: invalid Plan.Size %d: must be at least 1", p.Size))
	}
}

// Epoch yields one Step (the sample indices of a batch) for each batch of the given epoch, omitting the first skip
// batches. The caller may keep or modify each Step's Samples. Epoch panics if p.Size is less than 1, or if p.Padded or
// skip is negative.
func (p Plan) Epoch(epoch, skip int) iter.Seq[Step] {
	p.checkSize()
	switch {
	case p.Padded < 0:
		panic(fmt.Sprintf("batch: invalid Plan.Padded %d: must not be negative", p.Padded))
	case skip < 0:
		panic(fmt.Sprintf("batch: invalid skip %d: must not be negative", skip))
	}
	if p.Group == nil {
		return p.batchIndices(epoch, skip)
	}
	return func(yield func(Step) bool) {
		samplesOf := p.Group(epoch)
		for step := range p.batchIndices(epoch, skip) {
			if !yield(step.expandGroups(samplesOf)) {
				return
			}
		}
	}
}

// batchIndices splits an epoch's sample indices into batches of up to p.Size, and yields all but the first skip
// batches. If the plan packs or buckets its samples, each index identifies a group of samples, which the caller must
// expand.
func (p Plan) batchIndices(epoch, skip int) iter.Seq[Step] {
	return func(yield func(Step) bool) {
		if skip > math.MaxInt/p.Size {
			return // skip*Size overflows: the epoch is shorter
		}
		end := math.MaxInt // index of the first step that DropLast omits because of Leftover, if any
		if p.DropLast && p.Leftover > 0 {
			end = p.Steps()
		}
		index := skip
		p.split(p.Samples(epoch, skip*p.Size), func(samples []int, padded int) bool {
			isShort := len(samples) < p.Size
			if index >= end || (isShort && p.DropLast) {
				return false
			}
			step := Step{Epoch: epoch, Index: index, Samples: samples, Padded: padded}
			index++
			return yield(step)
		})
	}
}

// split cuts a sequence that ends with p.Padded padding samples into slices of up to p.Size samples. It passes
// each slice to yield, with the number of padding samples in it, until yield returns false.
//
// The length of the sequence is not known in advance. So a slice is held back until p.Padded more
// samples have arrived, which proves that it contains no padding.
func (p Plan) split(indices iter.Seq[int], yield func(samples []int, padded int) bool) {
	pending := p.newBuffer()
	for sample := range indices {
		pending = append(pending, sample)
		if knownToBeReal := len(pending) - p.Padded; knownToBeReal < p.Size {
			continue
		}
		if !yield(pending[:p.Size:p.Size], 0) {
			return
		}
		pending = append(p.newBuffer(), pending[p.Size:]...)
	}

	// What remains is fewer than p.Size real samples, and then the padding.
	// For example, with Size 4 and Padded 3, [a b c P P P] becomes [a b c P] and [P P].
	realSamples := max(0, len(pending)-p.Padded)
	for samples := range slices.Chunk(pending, p.Size) {
		if !yield(samples, len(samples)-realSamples) {
			return
		}
		realSamples = 0 // they were all in the first slice
	}
}

// newBuffer returns an empty slice with room for the sample indices of one batch plus the epoch's padding. The capacity
// is capped to save memory when the batch size is much larger than the dataset.
func (p Plan) newBuffer() []int {
	const maxReserved = 1 << 16
	return make([]int, 0, min(p.Size, maxReserved)+min(p.Padded, maxReserved))
}
