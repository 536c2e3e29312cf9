package view

import (
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/sampler"
)

// TestSplitMatchesFullShuffle checks both subsets of a random split against a full shuffle. It also compares them
// with a stratified split with a single class, which iterates over the whole shuffle and so serves as a reference
// implementation.
func TestSplitMatchesFullShuffle(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for seed := range uint64(200) {
		n := 2 + random.IntN(1500)
		whole := &Set{numSamples: n, sizes: oneShard(n)}
		whole.sizes.Units = []int{n / 3, n / 2, n - n/3 - n/2}
		fraction := float64(1+random.IntN(n-1)) / float64(n)
		for _, rest := range []bool{false, true} {
			got, err := whole.Split(fraction, seed, nil, rest)
			want, _ := whole.Split(fraction, seed, make([]int, n), rest)
			if err != nil || got.numSamples != want.numSamples || !reflect.DeepEqual(got.inheritedFields, want.inheritedFields) || !reflect.DeepEqual(got.sizes, want.sizes) {
				t.Fatalf("%v of %d: got %+v, %v, want %+v", fraction, n, got, err, want)
			}
			shuffle := slices.Collect((sampler.Distributed{Order: sampler.Shuffled(n), Seed: seed}).Epoch(math.MaxInt32, 0))
			if rest {
				slices.Reverse(shuffle)
			}
			for i, sample := range slices.Sorted(slices.Values(shuffle[:want.numSamples])) {
				if got.childIndex(i) != sample || want.childIndex(i) != sample {
					t.Fatalf("%v of %d: sample %d is %d, want %d", fraction, n, i, got.childIndex(i), want.childIndex(i))
				}
			}
		}
	}
}
