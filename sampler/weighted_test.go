package sampler_test

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"math"
	"os"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/sampler"
)

// must returns order, or panics if err is not nil.
func must(order sampler.Order, err error) sampler.Order {
	if err != nil {
		panic(err)
	}
	return order
}

// readWeightedGolden returns the expected PyTorch results in testdata/weighted.json, which testdata/weighted.py
// generates.
func readWeightedGolden(t *testing.T) (golden struct {
	Weighted []struct {
		Weights []float64
		Count   int // if Weights is nil, the number of weights to generate with the formula in weighted.py
		N       int
		Seed    uint64
		Samples []int
		Sum     string `json:"sha256"`
	}
	Subset []struct {
		Of      []int
		Seed    uint64
		Samples []int
	}
}) {
	t.Helper()
	text, err := os.ReadFile("testdata/weighted.json")
	if err == nil {
		err = json.Unmarshal(text, &golden)
	}
	if err != nil || len(golden.Weighted) < 7 || len(golden.Subset) < 3 {
		t.Fatalf("weighted.json: %v", err)
	}
	return golden
}

func TestWeightedMatchesPyTorch(t *testing.T) {
	for _, g := range readWeightedGolden(t).Weighted {
		weights := g.Weights
		for i := range g.Count {
			w := math.Pow(float64(i*7919%1009), 3) / 10
			if i%7 == 0 {
				w = 0
			}
			weights = append(weights, w)
		}
		const epoch = 3
		got := epochSamples(must(sampler.Weighted(weights, g.N)), g.Seed-epoch, epoch)
		if g.Samples != nil && !slices.Equal(got, g.Samples) {
			t.Errorf("%v: %v, want %v", weights, got, g.Samples)
		}
		h := sha256.New()
		for _, s := range got {
			h.Write(binary.LittleEndian.AppendUint64(nil, uint64(s)))
		}
		if sum := hex.EncodeToString(h.Sum(nil)); g.Samples == nil && sum != g.Sum {
			t.Errorf("%d weights, %d samples: %v…, which is not PyTorch's order", g.Count, g.N, got[:8])
		}
	}
}

func TestWeightedRejectsInvalidWeights(t *testing.T) {
	for want, weights := range map[string][]float64{
		"sampler: sample 1 has invalid weight -1: must be finite and non-negative":   {1, -1},
		"sampler: sample 2 has invalid weight NaN: must be finite and non-negative":  {1, 0, math.NaN()},
		"sampler: sample 0 has invalid weight +Inf: must be finite and non-negative": {math.Inf(1)},
		"sampler: the sum of the weights must be positive and finite, but got 0":     {0, 0},
		"sampler: the sum of the weights must be positive and finite, but got +Inf":  {1e308, 1e308},
	} {
		if order, err := sampler.Weighted(weights, 1); err == nil || err.Error() != want || order != nil {
			t.Errorf("%v: %v, %v, want %q", weights, order, err, want)
		}
	}
}

func TestSubsetMatchesPyTorch(t *testing.T) {
	for _, g := range readWeightedGolden(t).Subset {
		order := must(sampler.Subset(sampler.Torch(len(g.Of)), g.Of))
		if got := epochSamples(order, g.Seed, 0); !slices.Equal(got, g.Samples) {
			t.Errorf("%v: %v, want %v", g.Of, got, g.Samples)
		}
	}
}

func TestExcludePreservesOrderOfRemainingSamples(t *testing.T) {
	for _, all := range []sampler.Order{
		sampler.Sequential(50), sampler.Shuffled(50), sampler.Torch(50), sampler.Interleaved([]int{20, 0, 13, 17}, 2),
	} {
		for _, excluded := range [][]int{nil, {0}, {49, 0, 49}, {7, 8, 9, 10, 31}, epochSamples(sampler.Shuffled(50), 0, 0)[:49], epochSamples(sampler.Sequential(50), 0, 0)} {
			order := must(sampler.Exclude(all, excluded))
			for epoch := range 3 {
				want := slices.DeleteFunc(epochSamples(all, 1, epoch), func(s int) bool { return slices.Contains(excluded, s) })
				if got := epochSamples(order, 1, epoch); !slices.Equal(got, want) {
					t.Errorf("%v: %v, want %v", order, got, want)
				}
			}
		}
	}
}

func TestSubsetAndExcludeErrors(t *testing.T) {
	for want, f := range map[string]func() (sampler.Order, error){
		"sampler: the subset has 2 samples, but sampling order keyed/1(3) has 3; their lengths must match": func() (sampler.Order, error) { return sampler.Subset(sampler.Shuffled(3), []int{4, 5}) },
		"sampler: element 1 of the subset is -5, but sample indices must not be negative":                  func() (sampler.Order, error) { return sampler.Subset(sampler.Shuffled(2), []int{4, -5}) },
		"sampler: excluded sample indices range from 3 to 10, but valid indices for order keyed/1(10) are 0 to 9": func() (sampler.Order, error) {
			return sampler.Exclude(sampler.Shuffled(10), []int{10, 3})
		},
		"sampler: Exclude does not support sampling order subset/1(keyed/1(1), af5570f5a1810b7a); use an order such as Shuffled or Sequential, or pass only the samples to keep to Subset": func() (sampler.Order, error) {
			return sampler.Exclude(must(sampler.Subset(sampler.Shuffled(1), []int{0})), nil)
		},
	} {
		if order, err := f(); err == nil || err.Error() != want || order != nil {
			t.Errorf("got %v, %v; want error %q", order, err, want)
		}
	}
}

// Orders that yield different samples return different values from String, so that Resume can detect a changed order.
// Equivalent orders return the same value.
func TestStringDistinguishesOrders(t *testing.T) {
	seen := map[string]bool{}
	for _, order := range []sampler.Order{
		must(sampler.Weighted([]float64{1, 2}, 5)), must(sampler.Weighted([]float64{1, 3}, 5)), must(sampler.Weighted([]float64{1, 2}, 6)),
		must(sampler.Subset(sampler.Shuffled(2), []int{1, 2})), must(sampler.Subset(sampler.Shuffled(2), []int{2, 1})), must(sampler.Subset(sampler.Torch(2), []int{1, 2})),
		must(sampler.Exclude(sampler.Shuffled(5), []int{1})), must(sampler.Exclude(sampler.Shuffled(5), []int{2})), must(sampler.Exclude(sampler.Torch(5), []int{1})),
	} {
		if name := fmt.Sprint(order); seen[name] {
			t.Errorf("two orders are called %s", name)
		} else {
			seen[name] = true
		}
	}
	if a, b := must(sampler.Weighted([]float64{1, 2}, 5)), must(sampler.Weighted([]float64{2, 4}, 5)); a.String() != b.String() {
		t.Errorf("equal orders are called %v and %v", a, b)
	}
}
