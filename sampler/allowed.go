package sampler

import (
	"iter"
	"maps"
	"slices"
	"sort"
	"sync"

	"github.com/shardfeed/shardfeed/internal/rows/skipping"
)

// Allowed is the set of samples that an order may read, on any rank. Replacements for bad (unreadable)
// samples are chosen from this set, so that held-out data is never used. It is safe for concurrent use.
//
// [Subset], [Exclude] and a weight of 0 hold samples out. For a custom Order, the set consists of the
// samples in the epoch. They are collected on first use, which takes 8 bytes per position.
type Allowed struct {
	order Order
	seed  uint64

	mu sync.Mutex
	// epochs caches the sets of recent epochs. A set is represented as a function that returns the
	// smallest allowed sample greater than or equal to its argument, or skipping.None.
	epochs map[int]skipping.From
}

// Allowed returns the samples that the order may read. Pass its After method to batch.ReplaceBadFrom.
func (d Distributed) Allowed() *Allowed {
	d.check()
	return &Allowed{order: d.Order, seed: d.Seed, epochs: map[int]skipping.From{}}
}

// Has reports whether the order may read a sample in the epoch.
func (a *Allowed) Has(epoch, sample int) bool {
	return sample >= 0 && a.setFor(epoch)(sample) == sample
}

// After yields the epoch's other allowed samples in increasing order, starting after sample and
// wrapping around at the end.
func (a *Allowed) After(epoch, sample int) iter.Seq[int] {
	return a.setFor(epoch).After(max(-1, sample))
}

// setFor returns the set for an epoch, computing it if necessary.
func (a *Allowed) setFor(epoch int) skipping.From {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.epochs[epoch] == nil {
		// Keep the adjacent epochs, because a loader prefetches across epoch boundaries.
		maps.DeleteFunc(a.epochs, func(other int, _ skipping.From) bool { return other != epoch-1 && other != epoch+1 })
		a.epochs[epoch] = allowedBy(a.order, a.seed, epoch)
	}
	return a.epochs[epoch]
}

// allowedBy returns the samples that an order may read in an epoch.
func allowedBy(order Order, seed uint64, epoch int) skipping.From {
	if m := mixtureOf(order); m != nil {
		return m.allowed(seed)
	}
	switch o := order.(type) {
	case sequential, shuffled, torch, *interleaved, *streaming:
		return skipping.Below(o.Len()) // these orders read every sample
	case *weighted:
		return o.allowedFrom
	case *exclusion:
		return o.allowedFrom
	case *groups:
		return setOf(slices.Clone(o.samples))
	case *subset:
		var samples []int
		allowedIndices := allowedBy(o.order, seed, epoch) // indices into o.samples
		for i := range allowedIndices.After(-1) {         // After(-1) yields the whole set
			samples = append(samples, o.samples[i])
		}
		return setOf(samples)
	}
	// For any other order, list the whole epoch.
	at := order.Epoch(seed, epoch)
	samples := make([]int, order.Len())
	for pos := range samples {
		samples[pos] = at(pos)
	}
	return setOf(samples)
}

// setOf returns the set of the given samples. It sorts the slice in place.
func setOf(samples []int) skipping.From {
	slices.Sort(samples)
	return func(sample int) int {
		if i, _ := slices.BinarySearch(samples, sample); i < len(samples) {
			return samples[i]
		}
		return skipping.None
	}
}

// allowedFrom returns the first sample at or after the given one that has a positive weight.
func (o *weighted) allowedFrom(sample int) int {
	// o.cumulative holds running totals of the weights, so look for the next sample at which the total grows.
	n := len(o.cumulative)
	before := 0.0
	if sample > 0 {
		before = o.cumulative[min(sample, n)-1]
	}
	first := sort.Search(n, func(i int) bool { return o.cumulative[i] > before })
	if first == n {
		return skipping.None
	}
	return first
}

// allowedFrom returns the first sample at or after the given one that is not excluded.
func (o *exclusion) allowedFrom(sample int) int {
	i, _ := slices.BinarySearch(o.excluded, sample)
	// Skip the run of consecutive excluded samples that starts at sample, if any. For example, with sample 4 and
	// the excluded samples 4 5 9, the run ends at k = 2, because 9 > 4+2. The result is then 6.
	run := sort.Search(len(o.excluded)-i, func(k int) bool { return o.excluded[i+k] > sample+k })
	sampleOrNone := skipping.Below(o.all.Len()) // returns None past the last sample
	return sampleOrNone(sample + run)
}

// allowed returns the union of the allowed samples of the mixture's datasets. Their epochs do not line up
// with the mixture's, so it always uses epoch 0 of each dataset.
func (o *mixture) allowed(seed uint64) skipping.From {
	components := make([]skipping.From, len(o.components))
	for i, p := range o.components {
		components[i] = allowedBy(p.Order, p.seed(seed), 0)
	}
	return func(sample int) int {
		for i, p := range o.components {
			// Within the mixture, this dataset's samples are numbered from p.offset.
			nextInDataset := components[i](max(0, sample-p.offset))
			if nextInDataset < p.Rows { // false for skipping.None
				return p.offset + nextInDataset
			}
		}
		return skipping.None
	}
}

// mixtureOf returns the mixture that an order currently reads, or nil if the order is not a mixture.
func mixtureOf(order Order) *mixture {
	switch o := order.(type) {
	case *mixture:
		return o
	case slotMixture:
		return o.mixture
	case *staged:
		return o.stages[len(o.stages)-1].mixture
	}
	return nil
}
