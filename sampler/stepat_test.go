package sampler

import (
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
)

func TestStepAtMatchesSequentialIteration(t *testing.T) {
	rows := []int{1500, 1, 2500}
	const n = 4001 // the sum of rows
	for _, global := range []int{7, 600, 2000, 3300} {
		for _, order := range []Order{Shuffled(n), Interleaved(rows, 0), Streaming(rows, global, 0), Torch(n), Sequential(n)} {
			for _, tail := range []Tail{Pad, Drop, Uneven} {
				for rank := range 3 {
					d := Distributed{Order: order, Rank: rank, World: 3, Seed: 5, Tail: tail, Global: global}
					at := d.StepAt(2)
					for want := range d.Batches().Epoch(2, 0) {
						if got := at(want.Index); !reflect.DeepEqual(got, want) {
							t.Fatalf("%+v: got %v, want %v", d, got, want)
						}
					}
				}
			}
		}
	}
}

func TestVectorizedShuffleMatchesScalar(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for most := math.MaxInt; most > 0; most >>= 1 {
		for _, n := range []int{most, most/2 + 1, most - random.IntN(most/2+1)} {
			p, positions := shuffled(n).permutation(3, 4), make([]int, 203)
			for i := range positions {
				positions[i] = random.IntN(n)
			}
			samples := slices.Clone(positions)
			p.permuteAll(samples)
			if !slices.EqualFunc(positions, samples, func(pos, sample int) bool { return p.at(pos) == sample }) {
				t.Errorf("the vectorized and scalar shuffles of %d samples differ", n)
			}
		}
	}
}
