package sampler

import (
	"fmt"
	"slices"
)

// Subset returns an order of some samples only. order shuffles them: for each
// number i that it gives, the sample is samples[i].
//
//	validation, err := sampler.Subset(sampler.Shuffled(len(ids)), ids)
//
// With Torch, this is PyTorch's SubsetRandomSampler. Subset fails if order and
// samples differ in length, or if a sample is negative.
func Subset(order Order, samples []int) (Order, error) {
	if err := checkSamples(order); err != nil {
		return nil, err
	}
	if order.Len() != len(samples) {
		return nil, fmt.Errorf("sampler: the subset has %d samples, but sampling order %v has a different length; use an order of length %d", len(samples), order, len(samples))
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

func (o *subset) slots() int { return slotsOf(o.order) }
func (o *subset) even() bool { return isEven(o.order) }

func (o *subset) endless(seed uint64) func(slot, k int) int {
	at := o.order.(slotted).endless(seed)
	return func(slot, k int) int { return o.samples[at(slot, k)] }
}

// Exclude returns the order without some samples, such as damaged rows. The
// others keep their order.
//
// The order must be Invertible, as Shuffled, Interleaved, Torch and Sequential
// are, and not Streaming. For others, leave the samples out of the subset, or give them the weight
// 0. Exclude also fails if a sample is out of range.
func Exclude(order Order, samples []int) (Order, error) {
	if err := checkSamples(order); err != nil {
		return nil, err
	}
	all, ok := order.(Invertible)
	if !ok || slotsOf(order) > 0 { // closing the gaps would move samples to other slots
		return nil, fmt.Errorf("sampler: Exclude does not support sampling order %v; apply Exclude to the underlying orders, omit the samples from the subset, or set their weights to 0", order)
	}
	sorted := slices.Compact(slices.Sorted(slices.Values(samples)))
	if n := len(sorted); n > 0 && (sorted[0] < 0 || sorted[n-1] >= order.Len()) {
		return nil, fmt.Errorf("sampler: excluded sample indices range from %d to %d, but valid indices for order %v are 0 to %d", sorted[0], sorted[n-1], order, order.Len()-1)
	}
	return &without{all, sorted, digest(len(sorted), func(i int) uint64 { return uint64(sorted[i]) })}, nil
}

type without struct {
	all      Invertible
	excluded []int // sorted
	digest   uint64
}

func (o *without) Len() int { return o.all.Len() - len(o.excluded) }

func (o *without) String() string {
	return fmt.Sprintf("exclude/1(%v, %d samples %016x)", o.all, len(o.excluded), o.digest)
}

func (o *without) Epoch(seed uint64, epoch int) func(pos int) int {
	at, inverse := o.all.Epoch(seed, epoch), o.all.Inverse(seed, epoch)
	gaps := make([]int, len(o.excluded)) // their positions
	for i, sample := range o.excluded {
		gaps[i] = inverse(sample)
	}
	slices.Sort(gaps)
	for i := range gaps {
		gaps[i] -= i // the first position after the gap, once the gaps are closed
	}
	return func(pos int) int {
		checkPosition(pos, o.Len())
		before, _ := slices.BinarySearch(gaps, pos+1)
		return at(pos + before)
	}
}

// checkSamples returns an error if the order is one of groups.
func checkSamples(order Order) error {
	if _, ok := order.(*groups); ok {
		return fmt.Errorf("sampler: bucketed or packed order %v cannot be nested in another order; to skip samples, set their length to -1; to mix packed data, use pipeline.Mix", order)
	}
	return nil
}
