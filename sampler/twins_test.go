package sampler

import (
	"cmp"
	"math"
	"math/rand/v2"
	"slices"
	"sort"
	"testing"

	"github.com/shardfeed/shardfeed/internal/rows/ordering"
)

// Both lookups of a weighted order equal a binary search of all cumulative weights.
func TestWeightedLookupsMatchBinarySearch(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for name, weight := range map[string]func() float64{
		"equal":       func() float64 { return 1 }, // cumulative weights fall exactly on the guide's boundaries
		"uniform":     random.Float64,
		"skewed":      func() float64 { return math.Exp(20 * random.NormFloat64()) },
		"mostly zero": func() float64 { return float64(random.IntN(100) / 99) },
	} {
		for _, count := range []int{1, 2, 7, 8, 9, 64, 1000, 4096} {
			weights := make([]float64, count)
			for i := range weights {
				weights[i] = weight()
			}
			weights[random.IntN(count)] = 1
			order, err := Weighted(weights, 500)
			if err != nil {
				t.Fatal(err)
			}
			o := order.(*weighted)
			bulk := make([]int, o.n)
			for i := range bulk {
				bulk[i] = i
			}
			o.bulkLookup(3, 4)(bulk)
			at := o.Epoch(3, 4)
			for pos, u := range o.draw(3, 4) {
				if want := sort.SearchFloat64s(o.cumulative, u); at(pos) != want || bulk[pos] != want {
					t.Fatalf("%d %s weights, position %d: got %d and %d in bulk, want %d", count, name, pos, at(pos), bulk[pos], want)
				}
			}
			// Random draws almost never hit a boundary, so try those separately.
			for _, total := range o.cumulative {
				for _, u := range []float64{math.Nextafter(total, 0), total, math.Nextafter(total, 1)} {
					if u <= 0 || u >= 1 {
						continue
					}
					if got, want := o.search(o.firstCandidate(u), u), sort.SearchFloat64s(o.cumulative, u); got != want {
						t.Fatalf("%d %s weights, draw %v: got %d, want %d", count, name, u, got, want)
					}
				}
			}
		}
	}
}

// The sort and the groups of Bucketed and Packed equal those computed one sample at a time.
func TestGroupsMatchSampleBySampleComputation(t *testing.T) {
	random := rand.New(rand.NewPCG(3, 4))
	for _, count := range []int{1, 255, 256, 257, 3000} {
		lengths := make([]int, count)
		for i := range lengths {
			lengths[i] = random.IntN(20) - 1
		}
		var sorted []int
		at := Shuffled(count).Epoch(0, 0)
		for pos := range count {
			if lengths[at(pos)] >= 0 {
				sorted = append(sorted, at(pos))
			}
		}
		slices.SortStableFunc(sorted, func(a, b int) int { return cmp.Compare(lengths[b], lengths[a]) })
		if got, _ := sortByLength(lengths, 20); !slices.Equal(got, sorted) {
			t.Fatalf("%d samples: sorted as %v, want %v", count, got, sorted)
		}
		for _, newOrder := range []func([]int, int) (Order, error){Bucketed, Packed} {
			order, err := newOrder(lengths, 200)
			if err != nil {
				t.Fatal(err)
			}
			o := order.(*groupedOrder)
			generator := ordering.NewGenerator("groups/1 samples", o.digest, 5, 6)
			keys, members := newSharedKeys(&generator), o.members(5, 6)
			for group := range o.Len() {
				var want []int
				for _, index := range o.groupIndices(group) {
					begin, end := o.bucketRange(index)
					shuffle := newFeistel(end - begin)
					want = append(want, o.samples[begin+shuffle.forward(&keys.keys, keys.tweak(begin), index-begin)])
				}
				if got := members(group); !slices.Equal(got, want) {
					t.Fatalf("%v, group %d: got %v, want %v", o, group, got, want)
				}
			}
		}
	}
}
