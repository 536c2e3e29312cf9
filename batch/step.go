// Package batch turns your values into batches, and batches into your values. [Scan] reads the rows of
// a [Batch] into structs, and [FromStructs] makes one of them. For tensors, read a column without a copy with
// [Batch.Column] and [View], and make a batch with [From]. To give a loader values of any type, use [Slice] if
// they are in memory, and [Collate] to read them in parallel.
//
// A [Plan] turns an order of samples into steps, as PyTorch's BatchSampler does. Most programs get
// theirs from sampler.Distributed.Batches. A [Step] lists the samples that one rank reads at a
// time. A Batch holds their data: all columns in one slab of memory, which one call copies to a
// device.
package batch

import (
	"fmt"
	"iter"
	"math"
)

// Step is what one rank reads in one step of an epoch.
type Step struct {
	Epoch, Index int   // Index counts from 0 within the epoch
	Samples      []int // in the order of the rows in the batch
	// Padded is the number of padding samples at the end, which repeat others.
	// Leave them out of loss, gradients and metrics.
	Padded int
	// Groups is set if the plan has groups, such as packed rows. Group g has the
	// samples from Groups[g] to Groups[g+1]-1.
	Groups []int
}

// Rows returns the number of samples without padding.
func (s Step) Rows() int { return len(s.Samples) - s.Padded }

// Plan groups the samples of one rank into steps. sampler.Distributed.Batches
// returns one.
type Plan struct {
	// Samples yields the samples of an epoch without the first skip.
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
	// Group is set if Samples yields numbers of groups, such as packed rows.
	// Group(epoch) returns the samples of each group. Len, Padded and Size then
	// count groups.
	Group func(epoch int) (samples func(group int) []int)
	// Leftover is the number of samples or groups at the end of an epoch whose step
	// is short on some rank. DropLast omits them even if they fill this rank's
	// step, so that all ranks have the same number of steps.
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
	const most = 100_000_000 // which take about a second
	for range p.Samples(0, 0) {
		n++
		if n > most {
			panic("batch: Plan.Len is 0, and Plan.Samples is infinite or too long to count; set Len to the number of samples in an epoch")
		}
	}
	return n
}

func (p Plan) checkSize() {
	if p.Size < 1 {
		panic(fmt.Sprintf("batch: invalid Plan.Size %d: must be at least 1", p.Size))
	}
}

// Epoch yields the steps of the epoch without the first skip. Each step owns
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

// expand returns the step with the samples of its groups.
func (s Step) expand(samples func(group int) []int) Step {
	groups, padded := s.Samples, s.Padded
	s.Samples, s.Padded, s.Groups = nil, 0, make([]int, 1, len(groups)+1)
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

// steps yields the steps without looking into groups.
func (p Plan) steps(epoch, skip int) iter.Seq[Step] {
	return func(yield func(Step) bool) {
		if skip > math.MaxInt/p.Size {
			return // skip*Size overflows: the epoch is shorter
		}
		end := math.MaxInt
		if p.DropLast && p.Leftover > 0 {
			end = p.Steps()
		}
		index, samples := skip, p.buffer()
		for sample := range p.Samples(epoch, skip*p.Size) {
			samples = append(samples, sample)
			if len(samples)-p.Padded < p.Size {
				continue // the step may contain padding: wait until Padded samples follow it
			}
			if index >= end || !yield(Step{Epoch: epoch, Index: index, Samples: samples[:p.Size:p.Size]}) {
				return
			}
			index, samples = index+1, append(p.buffer(), samples[p.Size:]...)
		}
		for len(samples) >= p.Size || len(samples) > 0 && !p.DropLast {
			n := min(p.Size, len(samples))
			follow := len(samples) - n // padding samples after this step
			if index >= end || !yield(Step{Epoch: epoch, Index: index, Samples: samples[:n:n], Padded: min(n, p.Padded-follow)}) {
				return
			}
			index, samples = index+1, samples[n:]
		}
	}
}

// buffer returns room for a step and the padding after it. The limit saves
// memory if Size is much larger than the epoch.
func (p Plan) buffer() []int {
	const enough = 1 << 16
	return make([]int, 0, min(p.Size, enough)+min(p.Padded, enough))
}
