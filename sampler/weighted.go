package sampler

import (
	"fmt"
	"math"
	"sort"

	"github.com/shardfeed/shardfeed/internal/torchrand"
)

// Weighted returns an order that draws n samples by weight in each epoch, with
// replacement, so a sample may be drawn several times. Use it to balance classes. A
// sample with weight 0 is never drawn.
//
// The samples are those of PyTorch's WeightedRandomSampler(weights, n), bit for
// bit, except for n = 1, for which PyTorch 2 uses a different algorithm. The generator
// is seeded with seed+epoch. As in PyTorch, only the low 32 bits of that sum matter.
//
// Weighted uses 8 bytes per weight, plus 8 bytes per drawn sample during an epoch.
// It fails if a weight is negative or not finite, or if all weights are 0.
func Weighted(weights []float64, n int) (Order, error) {
	o := &weighted{cumulative: make([]float64, len(weights)), n: checkLength(n)}
	sum := 0.0
	for sample, w := range weights {
		if !(w >= 0) || math.IsInf(w, 1) { // !(w >= 0) also catches NaN
			return nil, fmt.Errorf("sampler: sample %d has invalid weight %v: must be finite and non-negative", sample, w)
		}
		sum += w
		o.cumulative[sample] = sum
	}
	if sum == 0 || math.IsInf(sum, 1) {
		return nil, fmt.Errorf("sampler: the sum of the weights must be positive and finite, but got %v", sum)
	}
	for sample := range o.cumulative {
		o.cumulative[sample] /= sum
	}
	o.digest = hashValues(len(weights), func(i int) uint64 { return math.Float64bits(o.cumulative[i]) })
	return o, nil
}

type weighted struct {
	cumulative []float64 // running total of the weights, scaled so that the last is 1
	n          int
	digest     uint64
}

func (o *weighted) Len() int { return o.n }

func (o *weighted) String() string {
	return fmt.Sprintf("weighted/1(%d of %d samples %016x)", o.n, len(o.cumulative), o.digest)
}

func (o *weighted) Epoch(seed uint64, epoch int) func(pos int) int {
	random := torchrand.New(seed + uint64(epoch))
	draws := make([]float64, o.n)
	for i := range draws {
		draws[i] = random.Float64()
	}
	return func(pos int) int {
		checkPosition(pos, o.n)
		return o.sample(draws[pos])
	}
}

// sample maps the uniform random number u to the first sample whose cumulative weight is at least u. Unlike PyTorch, it
// never selects a sample with weight 0, even if u is exactly 0.
func (o *weighted) sample(u float64) int {
	return sort.SearchFloat64s(o.cumulative, max(u, math.SmallestNonzeroFloat64))
}
