package sampler

import (
	"iter"
	"maps"
	"slices"
	"sort"
	"sync"

	"github.com/shardfeed/shardfeed/internal/rows/skipping"
)

// Allowed says which samples an order may read, on any rank. Only those may replace a bad one.
// Several goroutines may use it at once.
//
// [Subset], [Exclude] and a weight of 0 hold out samples. An order from another package allows the
// samples of its epoch. They are listed at the first use, which takes 8 bytes for each position.
type Allowed struct {
	order Order
	seed  uint64

	mu     sync.Mutex
	epochs map[int]skipping.From // the latest
}

// Allowed returns the samples that the order may read. Its method After is for batch.ReplaceBadFrom.
func (d Distributed) Allowed() *Allowed {
	d.check()
	return &Allowed{order: d.Order, seed: d.Seed, epochs: map[int]skipping.From{}}
}

// Has reports whether the order may read a sample in the epoch.
func (a *Allowed) Has(epoch, sample int) bool { return sample >= 0 && a.from(epoch)(sample) == sample }

// After yields the other samples that the order may read in the epoch: those with higher numbers,
// and then those with lower ones.
func (a *Allowed) After(epoch, sample int) iter.Seq[int] {
	return a.from(epoch).After(max(-1, sample))
}

func (a *Allowed) from(epoch int) skipping.From {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.epochs[epoch] == nil {
		// A loader reads two epochs at once, when one ends.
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
		return skipping.Below(o.Len())
	case *weighted:
		return o.allowedFrom
	case *without:
		return o.allowedFrom
	case *groups:
		return listed(slices.Clone(o.samples))
	case *subset:
		var samples []int
		for i := range allowedBy(o.order, seed, epoch).After(-1) {
			samples = append(samples, o.samples[i])
		}
		return listed(samples)
	}
	at := order.Epoch(seed, epoch)
	samples := make([]int, order.Len())
	for pos := range samples {
		samples[pos] = at(pos)
	}
	return listed(samples)
}

// listed allows some samples. It sorts them.
func listed(samples []int) skipping.From {
	slices.Sort(samples)
	return func(sample int) int {
		if i, _ := slices.BinarySearch(samples, sample); i < len(samples) {
			return samples[i]
		}
		return skipping.None
	}
}

func (o *weighted) allowedFrom(sample int) int {
	n := len(o.cumulative)
	before := 0.0
	if sample > 0 {
		before = o.cumulative[min(sample, n)-1]
	}
	return skipping.Below(n)(sort.Search(n, func(i int) bool { return o.cumulative[i] > before }))
}

func (o *without) allowedFrom(sample int) int {
	i, _ := slices.BinarySearch(o.excluded, sample)
	// The excluded samples that follow each other without a gap.
	run := sort.Search(len(o.excluded)-i, func(k int) bool { return o.excluded[i+k] > sample+k })
	return skipping.Below(o.all.Len())(sample + run)
}

// allowed returns the samples of the components. Each component has epochs of its own, so its first one decides.
func (o *mixture) allowed(seed uint64) skipping.From {
	components := make([]skipping.From, len(o.components))
	for i, p := range o.components {
		components[i] = allowedBy(p.Order, p.seed(seed), 0)
	}
	return func(sample int) int {
		for i, p := range o.components {
			if own := components[i](max(0, sample-p.offset)); own < p.Rows {
				return p.offset + own
			}
		}
		return skipping.None
	}
}

// mixtureOf returns the mixture that an order reads, in its last stage, or nil if it is none.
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
