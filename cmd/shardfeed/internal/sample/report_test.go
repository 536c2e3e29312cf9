package sample

import (
	"slices"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/sampler"
)

func TestMeasureShuffleQuality(t *testing.T) {
	const shards, rows, batch = 50, 200, 100
	sizes := slices.Repeat([]int{rows}, shards)
	of := func(order sampler.Order, rank, world int) qualityReport {
		return measureQuality(sampler.Distributed{Order: order, Rank: rank, World: world, Global: batch}, 0, sizes, func(int, int) {})
	}
	// In sequential order, a batch is half of a shard.
	q := of(sampler.Sequential(shards*rows), 0, 1)
	if q.ShardsPerBatch.Mean != 1 || q.ShardsPerBatch.Min != 1 || q.MaxRowsFromOneShard.Mean != batch || q.MaxRowsFromOneShard.Max != batch || q.PeakOpenShards != 1 || q.ShardLoads != shards || *q.ChiSquare < 1000 {
		t.Errorf("sequential: got %+v, want one shard at a time and a chi-square of at least 1000", q)
	}
	// A full shuffle keeps all shards open. A few shards may be loaded twice, because by chance they go unread for a
	// long time.
	q = of(sampler.Shuffled(shards*rows), 0, 1)
	if d := q.ShardsPerBatch.Mean - q.ShardsPerBatch.Expected; d < -1 || d > 1 || q.PeakOpenShards != shards || q.ShardLoads > shards+5 || *q.ChiSquare < 0.4 || *q.ChiSquare > 1.8 {
		t.Errorf("shuffled: got %+v with chi-square %v, want all shards open and a chi-square near 1", q, *q.ChiSquare)
	}
	// Ten lanes read ten shards at the same time, five on each of two ranks.
	for world := 1; world <= 2; world++ {
		q = of(sampler.Interleaved(sizes, 10), world-1, world)
		if q.ShardsPerBatch.Min != 10 || q.MaxRowsFromOneShard.Max != batch/10 || q.PeakOpenShards != 10/world || q.ShardLoads < shards/world || q.ShardLoads > shards+10 || *q.ChiSquare < 0.4 || *q.ChiSquare > 1.8 {
			t.Errorf("interleaved on %d ranks: got %+v with chi-square %v, want 10 shards per batch and a chi-square near 1", world, q, *q.ChiSquare)
		}
	}
	// The chi-square statistic is omitted if there are too few samples, and empty shards are not counted.
	if q := measureQuality(sampler.Distributed{Order: sampler.Shuffled(300), World: 1, Global: batch}, 0, []int{100, 0, 200}, func(int, int) {}); q.ChiSquare != nil || q.Shards != 2 {
		t.Errorf("300 samples: got %+v, want 2 shards and no chi-square", q)
	}
}
