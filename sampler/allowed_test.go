package sampler_test

import (
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/sampler"
)

// everyThirdOrder is a custom Order that reads every third sample, at an offset that depends on the epoch.
type everyThirdOrder struct{}

func (everyThirdOrder) Len() int       { return 4 }
func (everyThirdOrder) String() string { return "thirds/1" }
func (everyThirdOrder) Epoch(_ uint64, epoch int) func(int) int {
	return func(pos int) int { return 3*(3-pos) + epoch%3 }
}

func TestAllowedListsSamplesThatOrderCanRead(t *testing.T) {
	mustOrder := func(order sampler.Order, err error) sampler.Order {
		if err != nil {
			t.Fatal(err)
		}
		return order
	}
	weighted := mustOrder(sampler.Weighted([]float64{0, 1, 0, 0, 1e-9, 1, 0}, 7))
	mixture := func(order sampler.Order) sampler.Order {
		return mustOrder(sampler.MixtureN(2, sampler.Dataset{Rows: 2, Weight: 1, Order: order}, sampler.Dataset{Rows: 3, Weight: 1, Order: sampler.Streaming([]int{3}, 1, 0)}, sampler.Dataset{Rows: 2}))
	}
	for _, c := range []struct {
		order sampler.Order
		after []int // the allowed samples that follow sample 4 in epoch 1
	}{
		{sampler.Shuffled(7), []int{5, 6, 0, 1, 2, 3}},
		{mustOrder(sampler.Subset(sampler.Torch(4), []int{1 << 30, 4, 0, 6})), []int{6, 1 << 30, 0}},
		{mustOrder(sampler.Exclude(sampler.Shuffled(10), []int{0, 1, 5, 6, 7, 9})), []int{8, 2, 3}},
		{weighted, []int{5, 1}},
		{mustOrder(sampler.Subset(weighted, []int{9, 8, 7, 6, 4, 3, 2})), []int{8, 3}},
		{mustOrder(sampler.Bucketed([]int{1, -1, 2, 1, 1, -1, 2}, 4)), []int{6, 0, 2, 3}},
		{mixture(sampler.Streaming([]int{2}, 1, 0)), []int{0, 1, 2, 3}},
		{mustOrder(sampler.Mixture(sampler.Dataset{Rows: 7, Weight: 1, Order: weighted}, sampler.Dataset{Rows: 2, Weight: 1})), []int{5, 7, 8, 1}},
		{everyThirdOrder{}, []int{7, 10, 1}},
	} {
		allowed := sampler.Distributed{Order: c.order, Global: 1}.Allowed()
		allowed.Has(0, 0) // a query for epoch 0 must not affect the results for epoch 1
		if got := slices.Collect(allowed.After(1, 4)); !slices.Equal(got, c.after) {
			t.Errorf("%v: After(1, 4) = %v, want %v", c.order, got, c.after)
		}
		for sample := -1; sample < 12; sample++ {
			if want := sample == 4 || slices.Contains(c.after, sample); allowed.Has(1, sample) != want {
				t.Errorf("%v: Has(1, %d) = %v, want %v", c.order, sample, !want, want)
			}
		}
	}
}
