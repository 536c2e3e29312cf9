package sample

import (
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/sampler"
)

func TestMeasure(t *testing.T) {
	const shards, rows, batch = 50, 200, 100
	sizes := slices.Repeat([]int{rows}, shards)
	of := func(order sampler.Order, rank, world int) quality {
		return measure(sampler.Distributed{Order: order, Rank: rank, World: world, Global: batch}, 0, sizes, func(int, int) {})
	}
	// In sequential order, a batch is half of a shard.
	q := of(sampler.Sequential(shards*rows), 0, 1)
	if q.Distinct.Mean != 1 || q.Distinct.Min != 1 || q.Most.Mean != batch || q.Most.Max != batch || q.Open != 1 || q.Loads != shards || *q.Neighbours < 1000 {
		t.Errorf("sequential: %+v", q)
	}
	// A full shuffle reads all shards at the same time. By chance, it may not read
	// one for long.
	q = of(sampler.Shuffled(shards*rows), 0, 1)
	if d := q.Distinct.Mean - q.Distinct.Expected; d < -1 || d > 1 || q.Open != shards || q.Loads > shards+5 || *q.Neighbours < 0.4 || *q.Neighbours > 1.8 {
		t.Errorf("keyed: %+v, neighbours %v", q, *q.Neighbours)
	}
	// Ten lanes read ten shards at the same time, five on each of two ranks.
	for world := 1; world <= 2; world++ {
		q = of(sampler.Interleaved(sizes, 10), world-1, world)
		if q.Distinct.Min != 10 || q.Most.Max != batch/10 || q.Open != 10/world || q.Loads < shards/world || q.Loads > shards+10 || *q.Neighbours < 0.4 || *q.Neighbours > 1.8 {
			t.Errorf("lanes on %d ranks: %+v, neighbours %v", world, q, *q.Neighbours)
		}
	}
	// Too few samples for chi-square, and an empty shard.
	if q := measure(sampler.Distributed{Order: sampler.Shuffled(300), World: 1, Global: batch}, 0, []int{100, 0, 200}, func(int, int) {}); q.Neighbours != nil || q.Shards != 2 {
		t.Errorf("300 samples: %+v", q)
	}
}
