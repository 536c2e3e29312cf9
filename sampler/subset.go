package sampler

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/internal/rows/ordering"
)

// Subset returns an order that reads only the given samples. order determines their sequence:
// where it yields index i, the subset yields samples[i].
//
//	validation, err := sampler.Subset(sampler.Shuffled(len(ids)), ids)
//
// With the order [Torch], this is PyTorch's SubsetRandomSampler. Subset fails if order and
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
	return &subset{order, slices.Clone(samples), hashValues(len(samples), func(i int) uint64 { return uint64(samples[i]) })}, nil
}

type subset struct {
	order   Order
	samples []int
	digest  uint64 // a hash of samples, which identifies the subset in String
}

func (o *subset) Len() int       { return len(o.samples) }
func (o *subset) String() string { return fmt.Sprintf("subset/1(%v, %016x)", o.order, o.digest) }

func (o *subset) Epoch(seed uint64, epoch int) func(pos int) int {
	at := o.order.Epoch(seed, epoch)
	return func(pos int) int { return o.samples[at(pos)] }
}

// A streaming order gives each slot (a row of the global batch) its own sequence of samples. The next three methods
// forward that interface, ordering.Slotted, so that a subset of a streaming order is a streaming order too.

func (o *subset) RowsPerStep() int    { return ordering.NumSlots(o.order) }
func (o *subset) StreamsEvenly() bool { return ordering.StreamsEvenly(o.order) }

func (o *subset) SlotSequences(seed uint64) ordering.SlotLookup {
	at := o.order.(ordering.Slotted).SlotSequences(seed)
	return func(slot, k int) int { return o.samples[at(slot, k)] }
}

// Exclude returns order with the given samples removed, for example because they are corrupt.
// The remaining samples keep their relative order.
//
// Exclude fails if a sample is out of range, or if order is not Shuffled, Interleaved, Torch or Sequential.
// With Subset or Weighted, omit the samples
// from the subset or set their weights to 0 instead.
func Exclude(order Order, samples []int) (Order, error) {
	if err := checkUngrouped(order); err != nil {
		return nil, err
	}
	all, ok := order.(ordering.Invertible)
	// In a streaming order, which has slots, removing a sample would move the later ones to other ranks.
	if !ok || ordering.NumSlots(order) > 0 {
		return nil, fmt.Errorf("sampler: Exclude does not support sampling order %v; "+
			"use an order such as Shuffled or Sequential, or pass only the samples to keep to Subset", order)
	}
	sorted := slices.Compact(slices.Sorted(slices.Values(samples)))
	if n := len(sorted); n > 0 && (sorted[0] < 0 || sorted[n-1] >= order.Len()) {
		return nil, fmt.Errorf("sampler: excluded sample indices range from %d to %d, "+
			"but valid indices for order %v are 0 to %d", sorted[0], sorted[n-1], order, order.Len()-1)
	}
	return &exclusion{all, sorted, hashValues(len(sorted), func(i int) uint64 { return uint64(sorted[i]) })}, nil
}

// exclusion is the Order returned by Exclude. It wraps another order, and skips the excluded samples.
type exclusion struct {
	all      ordering.Invertible // the underlying order
	excluded []int               // sample indices to skip, sorted
	digest   uint64              // hash of excluded
}

func (o *exclusion) Len() int { return o.all.Len() - len(o.excluded) }

func (o *exclusion) String() string {
	return fmt.Sprintf("exclude/1(%v, %d samples %016x)", o.all, len(o.excluded), o.digest)
}

func (o *exclusion) Epoch(seed uint64, epoch int) func(pos int) int {
	at := o.all.Epoch(seed, epoch)
	gaps := o.gaps(seed, epoch)
	return func(pos int) int {
		ordering.CheckPosition(pos, o.Len())
		skipped, _ := slices.BinarySearch(gaps, pos+1) // the number of excluded samples before the one at pos
		return at(pos + skipped)
	}
}

// gaps returns, in increasing order, the number of remaining samples that precede each excluded one in an epoch.
// For example, if the full order is a b X c d Y e, and X and Y are excluded, the gaps are 2 and 4.
func (o *exclusion) gaps(seed uint64, epoch int) []int {
	positionInFullOrder := o.all.Inverse(seed, epoch)
	gaps := make([]int, len(o.excluded))
	for i, sample := range o.excluded {
		gaps[i] = positionInFullOrder(sample)
	}
	slices.Sort(gaps)
	for i := range gaps {
		gaps[i] -= i // i of the preceding samples are excluded too
	}
	return gaps
}

// checkUngrouped returns an error if the order yields groups instead of samples, as Bucketed and Packed do.
func checkUngrouped(order Order) error {
	if _, ok := order.(*groupedOrder); ok {
		return fmt.Errorf("sampler: sampling order %v groups samples by length, so it cannot be passed to Subset, Exclude or Mixture; "+
			"to skip a sample, set its length to -1; to mix packed datasets, use pipeline.Mix", order)
	}
	return nil
}
