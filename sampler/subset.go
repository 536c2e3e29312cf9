package sampler

import (
	"fmt"
	"slices"
)

// Subset returns an order that reads only the given samples. order determines their sequence:
// where it yields index i, the subset yields samples[i].
//
//	validation, err := sampler.Subset(sampler.Shuffled(len(ids)), ids)
//
// With Torch, this is PyTorch's SubsetRandomSampler. Subset fails if order and
// samples differ in length, or if a sample is negative.
func Subset(order Order, samples []int) (Order, error) {
	if err := checkUngrouped(order); err != nil {
		return nil, err
	}
	if order.Len() != len(samples) {
		return nil, fmt.Errorf("sampler: the subset has %d samples, but sampling order %v has %d; "+
			"their lengths must match", len(samples), order, order.Len())
	}
	for i, sample := range samples {
		if sample < 0 {
			return nil, fmt.Errorf("sampler: element %d of the subset is %d, but sample indices must not be negative", i, sample)
		}
	}
	return &subset{order, slices.Clone(samples), digest(len(samples), func(i int) uint64 { return uint64(samples[i]) })}, nil
}

type subset struct {
	order   Order
	samples []int
	digest  uint64
}

func (o *subset) Len() int       { return len(o.samples) }
func (o *subset) String() string { return fmt.Sprintf("subset/1(%v, %016x)", o.order, o.digest) }

func (o *subset) Epoch(seed uint64, epoch int) func(pos int) int {
	at := o.order.Epoch(seed, epoch)
	return func(pos int) int { return o.samples[at(pos)] }
}

// The next three methods implement slotted, so that a subset of a streaming order is a streaming order too.

func (o *subset) slots() int { return slotsOf(o.order) }
func (o *subset) even() bool { return streamsEvenly(o.order) }

func (o *subset) slotSequences(seed uint64) func(slot, k int) int {
	at := o.order.(slotted).slotSequences(seed)
	return func(slot, k int) int { return o.samples[at(slot, k)] }
}

// Exclude returns order with the given samples removed, for example because they are corrupt.
// The remaining samples keep their relative order.
//
// Exclude fails if a sample is out of range, if order is Streaming, or if order is not Invertible.
// Shuffled, Interleaved, Torch and Sequential are all supported. With Subset or Weighted, omit the samples
// from the subset or set their weights to 0 instead.
func Exclude(order Order, samples []int) (Order, error) {
	if err := checkUngrouped(order); err != nil {
		return nil, err
	}
	all, ok := order.(Invertible)
	if !ok || slotsOf(order) > 0 { // in a streaming order, closing the gaps would move samples to other ranks
		return nil, fmt.Errorf("sampler: Exclude does not support sampling order %v; "+
			"apply Exclude to the underlying orders, omit the samples from the subset, or set their weights to 0", order)
	}
	sorted := slices.Compact(slices.Sorted(slices.Values(samples)))
	if n := len(sorted); n > 0 && (sorted[0] < 0 || sorted[n-1] >= order.Len()) {
		return nil, fmt.Errorf("sampler: excluded sample indices range from %d to %d, "+
			"but valid indices for order %v are 0 to %d", sorted[0], sorted[n-1], order, order.Len()-1)
	}
	return &exclusion{all, sorted, digest(len(sorted), func(i int) uint64 { return uint64(sorted[i]) })}, nil
}

// exclusion implements Exclude.
type exclusion struct {
	all      Invertible
	excluded []int // sorted
	digest   uint64
}

func (o *exclusion) Len() int { return o.all.Len() - len(o.excluded) }

func (o *exclusion) String() string {
	return fmt.Sprintf("exclude/1(%v, %d samples %016x)", o.all, len(o.excluded), o.digest)
}

func (o *exclusion) Epoch(seed uint64, epoch int) func(pos int) int {
	at, inverse := o.all.Epoch(seed, epoch), o.all.Inverse(seed, epoch)
	gaps := make([]int, len(o.excluded)) // positions of the excluded samples in the full order
	for i, sample := range o.excluded {
		gaps[i] = inverse(sample)
	}
	slices.Sort(gaps)
	// Convert each gap, in place, to the number of kept samples before it. Gaps at 2 and 5 become 2 and 4,
	// so positions 0 1 2 3 4 skip 0 0 1 1 2 gaps, and read positions 0 1 3 4 6 of the full order.
	keptBefore := gaps
	for i := range keptBefore {
		keptBefore[i] -= i
	}
	return func(pos int) int {
		checkPosition(pos, o.Len())
		gapsBefore, _ := slices.BinarySearch(keptBefore, pos+1) // counts the values that are at most pos
		return at(pos + gapsBefore)
	}
}

// checkUngrouped returns an error if the order yields groups instead of samples, as Bucketed and Packed do.
func checkUngrouped(order Order) error {
	if _, ok := order.(*groups); ok {
		return fmt.Errorf("sampler: order %v yields groups of samples, so it cannot be nested in another order; "+
			"to skip samples, set their length to -1; to mix packed data, use pipeline.Mix", order)
	}
	return nil
}
