package sampler

import (
	"fmt"
	"math"
	"math/bits"
	"slices"

	"github.com/shardfeed/shardfeed/internal/rows/ordering"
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
// Weighted uses at most 10 bytes per weight, plus 8 bytes per drawn sample during an epoch.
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
	o.guide = newGuide(o.cumulative)
	o.digest = hashValues(len(weights), func(i int) uint64 { return math.Float64bits(o.cumulative[i]) })
	return o, nil
}

type weighted struct {
	cumulative []float64 // running total of the weights, scaled so that the last is 1
	guide      []int     // see newGuide
	n          int
	digest     uint64
}

// newGuide returns a guide table, which tells a search where to start. It divides [0, 1) into equal parts, and has for
// each part the first sample whose cumulative weight reaches the part's start. The number of parts is a power of two,
// so that multiplying by it is exact.
func newGuide(cumulative []float64) []int {
	guide := make([]int, 1<<bits.Len(uint(len(cumulative)/8)))
	parts := float64(len(guide))
	// A sample precedes the starts of all parts after the one that contains its cumulative weight.
	for sample, total := range cumulative {
		if nextPart := int(total*parts) + 1; nextPart < len(guide) {
			guide[nextPart] = sample + 1
		}
	}
	for part := 1; part < len(guide); part++ { // fills the parts that follow one without any sample
		guide[part] = max(guide[part], guide[part-1])
	}
	return guide
}

func (o *weighted) Len() int { return o.n }

func (o *weighted) String() string {
	return fmt.Sprintf("weighted/1(%d of %d samples %016x)", o.n, len(o.cumulative), o.digest)
}

func (o *weighted) Epoch(seed uint64, epoch int) func(pos int) int {
	draws := o.draw(seed, epoch)
	return func(pos int) int {
		ordering.CheckPosition(pos, o.n)
		return o.search(o.firstCandidate(draws[pos]), draws[pos])
	}
}

// bulkLookup is the fast path of newBulkLookup. Each of its loops makes one random memory access per position, so that
// the cache misses overlap.
func (o *weighted) bulkLookup(seed uint64, epoch int) func(positions []int) {
	draws := o.draw(seed, epoch)
	return func(positions []int) {
		var chunkDraws, firstTotals [32]float64
		for chunk := range slices.Chunk(positions, len(chunkDraws)) {
			for i, pos := range chunk {
				chunkDraws[i] = draws[pos]
				chunk[i] = o.firstCandidate(draws[pos])
			}
			for i, first := range chunk {
				firstTotals[i] = o.cumulative[first]
			}
			for i, first := range chunk {
				if firstTotals[i] < chunkDraws[i] {
					chunk[i] = o.search(first, chunkDraws[i])
				}
			}
		}
	}
}

// draw returns a uniform random number in (0, 1) for each position of the epoch. PyTorch can draw exactly 0, which
// would select a leading sample of weight 0, so draw replaces 0 with the next number.
func (o *weighted) draw(seed uint64, epoch int) []float64 {
	random := torchrand.New(seed + uint64(epoch))
	draws := make([]float64, o.n)
	for i := range draws {
		draws[i] = max(random.Float64(), math.SmallestNonzeroFloat64)
	}
	return draws
}

// firstCandidate returns a sample that is not after the one that the random number u selects.
func (o *weighted) firstCandidate(u float64) int { return o.guide[int(u*float64(len(o.guide)))] }

// search returns the first sample, from first on, whose cumulative weight is at least u. The result is usually a few
// samples away, so search doubles its range until it contains the result.
func (o *weighted) search(first int, u float64) int {
	totals := o.cumulative[first:]
	end := min(8, len(totals))
	for totals[end-1] < u { // the last total is 1, which ends the loop
		end = min(2*end, len(totals))
	}
	sample, _ := slices.BinarySearch(totals[:end], u)
	return first + sample
}
