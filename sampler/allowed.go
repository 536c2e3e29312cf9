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

	mu     sync.Mutex
	epochs map[int]sampleSet // the sets of recent epochs
}

// A sampleSet is a set of samples, represented as a function. It returns the first member at or after
// its argument, or skipping.None if there is none. For the set {2, 5}, it maps 2 to 2, 3 to 5, and 6 to None.
type sampleSet = skipping.From

// Allowed returns the samples that the order may read. Pass its After method to batch.ReplaceBadFrom.
func (d Distributed) Allowed() *Allowed {
	d.mustBeValid()
	return &Allowed{order: d.Order, seed: d.Seed, epochs: map[int]sampleSet{}}
}

// Has reports whether the order may read a sample in the epoch.
func (a *Allowed) Has(epoch, sample int) bool {
	if sample < 0 {
		return false
	}
	nextAllowed := a.samplesForEpoch(epoch)
	return nextAllowed(sample) == sample
}

// After yields the epoch's other allowed samples in increasing order, starting after sample and
// wrapping around at the end.
func (a *Allowed) After(epoch, sample int) iter.Seq[int] {
	return a.samplesForEpoch(epoch).After(max(-1, sample))
}

// samplesForEpoch returns the set of samples that may be read in the given epoch, computing and caching it on first
// use.
func (a *Allowed) samplesForEpoch(epoch int) sampleSet {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.epochs[epoch] == nil {
		// Evict all but the adjacent epochs, which a loader needs when it prefetches across an epoch boundary.
		maps.DeleteFunc(a.epochs, func(other int, _ sampleSet) bool {
			adjacent := other == epoch-1 || other == epoch+1
			return !adjacent
		})
		a.epochs[epoch] = allowedSamples(a.order, a.seed, epoch)
	}
	return a.epochs[epoch]
}

// allowedSamples returns the set of sample indices that order may yield in the given epoch.
func allowedSamples(order Order, seed uint64, epoch int) sampleSet {
	if m := mixtureOf(order); m != nil {
		return m.allowed(seed)
	}
	switch o := order.(type) {
	case sequential, shuffled, torch, *interleaved, *streaming:
		return skipping.Below(o.Len()) // these orders read every sample
	case *weighted:
		return o.nextAllowed
	case *exclusion:
		return o.nextAllowed
	case *groupedOrder: // Bucketed or Packed
		return newSampleSet(slices.Clone(o.samples))
	case *subset:
		var samples []int
		allowedIndices := allowedSamples(o.order, seed, epoch) // indices into o.samples
		for i := range allowedIndices.After(-1) {              // After(-1) yields the whole set
			samples = append(samples, o.samples[i])
		}
		return newSampleSet(samples)
	}
	// For any other order, list the whole epoch.
	at := order.Epoch(seed, epoch)
	samples := make([]int, order.Len())
	for pos := range samples {
		samples[pos] = at(pos)
	}
	return newSampleSet(samples)
}

// newSampleSet returns the set of the given samples. It sorts the slice in place.
func newSampleSet(samples []int) sampleSet {
	slices.Sort(samples)
	return func(sample int) int {
		if i, _ := slices.BinarySearch(samples, sample); i < len(samples) {
			return samples[i]
		}
		return skipping.None
	}
}

// nextAllowed returns the smallest index >= sample whose weight is positive, or skipping.None if there is none.
func (o *weighted) nextAllowed(sample int) int {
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

// nextAllowed returns the smallest index >= sample that is not excluded, or skipping.None if there is none.
func (o *exclusion) nextAllowed(sample int) int {
	first, _ := slices.BinarySearch(o.excluded, sample)
	excluded := o.excluded[first:] // the excluded samples at or after sample, in increasing order
	// Count how many of them follow sample without a gap. For sample 4 and excluded 4 5 9, that is 2.
	consecutive := sort.Search(len(excluded), func(k int) bool { return excluded[k] > sample+k })
	if next := sample + consecutive; next < o.all.Len() {
		return next
	}
	return skipping.None
}

// allowed returns the set of samples that the mixture may read from any of its datasets. The datasets' epochs do not
// line up with the mixture's, so the set is always computed from epoch 0 of each dataset.
func (o *mixture) allowed(seed uint64) sampleSet {
	nextAllowedIn := make([]sampleSet, len(o.components))
	for i, c := range o.components {
		nextAllowedIn[i] = allowedSamples(c.Order, c.seed(seed), 0)
	}
	return func(sample int) int {
		for i, c := range o.components {
			// Within the mixture, this dataset's samples are numbered from c.offset.
			nextInDataset := nextAllowedIn[i](max(0, sample-c.offset))
			if nextInDataset < c.Rows { // skipping.None is larger than any sample
				return c.offset + nextInDataset
			}
		}
		return skipping.None
	}
}

// mixtureOf returns the dataset mixture underlying order, or nil if order is not a mixture. If the mixture changed
// during the run, mixtureOf returns the latest version.
func mixtureOf(order Order) *mixture {
	switch o := order.(type) {
	case *mixture:
		return o
	case slotMixture:
		return o.mixture
	case *stagedMixture:
		return o.lastStage().mixture
	}
	return nil
}
