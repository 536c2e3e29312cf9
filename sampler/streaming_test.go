package sampler_test

import (
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/sampler"
)

// randomShards returns random row counts for n shards, and the shard index of each sample.
func randomShards(random *rand.Rand, n, minRows, maxRows int) (rows, shardOf []int) {
	for shard := range n {
		rows = append(rows, minRows+random.IntN(maxRows-minRows+1))
		shardOf = append(shardOf, slices.Repeat([]int{shard}, rows[shard])...)
	}
	return rows, shardOf
}

func TestStreamingYieldsEachSampleOnce(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 300 {
		rows, shardOf := randomShards(random, random.IntN(12), 0, 20)
		d := sampler.Distributed{Global: 1 + random.IntN(24), Seed: random.Uint64(), Tail: sampler.Tail(random.IntN(3))}
		d.Order, d.World = sampler.Streaming(rows, d.Global, random.IntN(6)), 1+random.IntN(d.Global)
		if random.IntN(2) == 0 {
			d.Order = sampler.StreamingEvenly(rows, d.Global, random.IntN(30))
		}
		epoch, n := random.IntN(5), len(shardOf)
		steps, seen := make([][]int, d.Steps()), map[int]bool{}
		for d.Rank = range d.World {
			like := d
			like.Order = sampler.Shuffled(n)
			all := slices.Collect(d.Epoch(epoch, 0))
			if skip := random.IntN(len(all) + 1); !slices.Equal(slices.Collect(d.Epoch(epoch, skip)), all[skip:]) {
				t.Fatalf("%+v: Epoch(%d, %d) = %v, want %v", d, epoch, skip, slices.Collect(d.Epoch(epoch, skip)), all[skip:])
			}
			if len(all) != d.Len() || d.Tail != sampler.Uneven && d.Len() != like.Len() {
				t.Fatalf("%+v: Epoch yielded %d samples and Len() = %d, want them equal, and %d unless Tail is Uneven",
					d, len(all), d.Len(), like.Len())
			}
			for step := range d.Batches().Epoch(epoch, 0) {
				steps[step.Index] = append(steps[step.Index], step.Samples[:step.Rows()]...)
				for row, sample := range step.Samples {
					if visit := (sampler.Visit{Step: step.Index, Rank: d.Rank, Row: row}); row%5 == 0 && !slices.Contains(d.Visits(epoch, sample), visit) {
						t.Fatalf("%+v: Visits(%d, %d) = %v, want it to contain %v", d, epoch, sample, d.Visits(epoch, sample), visit)
					}
				}
			}
		}
		at, all := d.Order.Epoch(d.Seed, epoch), slices.Concat(steps...)
		for pos, sample := range all {
			if seen[sample] || sample >= n || sample != at(pos) && (d.Tail != sampler.Drop || pos < n-n%d.Global) {
				t.Fatalf("%+v: sample at position %d = %d (repeated: %t), want a new sample below %d, which is %d outside a dropped tail",
					d, pos, sample, seen[sample], n, at(pos))
			}
			seen[sample] = true
		}
		if len(all) != n && (d.Tail != sampler.Drop || n-len(all) >= d.World) {
			t.Fatalf("%+v: the ranks read %d samples, want %d; Drop may omit fewer than the world size", d, len(all), n)
		}
	}
}

func TestStreamingLimitsShardsFetchedPerRank(t *testing.T) {
	rows, shardOf := randomShards(rand.New(rand.NewPCG(3, 4)), 1024, 50, 150)
	half := slices.Index(shardOf, 512)
	for world, bound := range map[int]float64{6: 1.15, 7: 1.15, 8: 1.15, 24: 1.15, 256: 2} {
		global := 16 * world
		orders := []sampler.Order{sampler.Streaming(rows, global, 0)}
		if world < 256 {
			mixed, _ := sampler.Mixture(
				sampler.Dataset{Rows: half, Weight: 3, Order: sampler.Streaming(rows[:512], global, 0)},
				sampler.Dataset{Rows: len(shardOf) - half, Weight: 1, Order: sampler.Streaming(rows[512:], global, 0)})
			orders = append(orders, mixed)
		}
		for i, order := range orders {
			for rank := 0; rank < world; rank += fullOrShort(1, 5) {
				d := sampler.Distributed{Order: order, Rank: rank, World: world, Global: global}
				has, fetched := make([]bool, len(rows)), [2]int{}
				for epoch := range fetched {
					for sample := range d.Epoch(epoch, 0) {
						if shard := shardOf[sample]; !has[shard] {
							has[shard] = true
							fetched[epoch] += rows[shard]
						}
					}
				}
				if share := float64((fetched[0]+fetched[1])*world) / float64(len(shardOf)); share > bound || i == 0 && fetched[1] > 0 {
					t.Fatalf("%v: rank %d of %d fetched %v rows per epoch, %.2f times its share; want at most %.2f times (and none in the second epoch: %t)",
						order, rank, world, fetched, share, bound, i == 0)
				}
			}
		}
	}
}

func TestStreamingLimitsNumberOfOpenShards(t *testing.T) {
	const global = 1 << 16
	order := sampler.Streaming(slices.Repeat([]int{100_000}, 100_000), global, 0)
	open := map[int]bool{}
	for epoch := range 2 {
		at := order.Epoch(0, epoch)
		for pos := range global {
			open[at(pos)/100_000] = true
		}
		if n := len(open) / (epoch + 1); n < 1000 || n > 1024 {
			t.Errorf("%d epochs start with %d distinct shards, want 1000 to 1024 per epoch", epoch+1, len(open))
		}
	}
}

func TestStreamingRejectsBatchSizeChangeMidEpoch(t *testing.T) {
	of := func(global int) sampler.Distributed {
		return sampler.Distributed{Order: sampler.Streaming([]int{40, 60}, global, 0), Global: global}
	}
	if _, err := of(4).Resume(of(8).Cursor(1, 3)); err == nil || !strings.Contains(err.Error(), "global batch size cannot change from 8 to 4") {
		t.Errorf("Resume in mid-epoch returned %v, want an error that the global batch size cannot change from 8 to 4", err)
	}
	for _, c := range []sampler.Cursor{of(8).Cursor(2, 0), of(8).Cursor(1, 13)} {
		if got, err := of(4).Resume(c); got != of(4).Cursor(2, 0) {
			t.Errorf("Resume(%v) = %v, %v; want %v", c, got, err, of(4).Cursor(2, 0))
		}
	}
	if err := (sampler.Distributed{Order: of(8).Order, Global: 4}).Validate(); err == nil {
		t.Error("Validate with Global 4 and an order for 8 returned nil, want an error")
	}
}

func TestStreamingMixtureFollowsWeights(t *testing.T) {
	random := rand.New(rand.NewPCG(5, 6))
	for range fullOrShort(60, 15) {
		global, sum := 1+random.IntN(130), 0
		var sets []sampler.Dataset
		var setOf []int
		for i := range 2 + random.IntN(3) {
			rows, shardOf := randomShards(random, 1+random.IntN(9), 1, 100)
			sets = append(sets, sampler.Dataset{Rows: len(shardOf), Weight: 1 + random.IntN(9), Order: sampler.Streaming(rows, global, random.IntN(2)*8)})
			setOf, sum = append(setOf, slices.Repeat([]int{i}, len(shardOf))...), sum+sets[i].Weight
		}
		order, err := sampler.MixtureN(1+random.IntN(2000), sets...)
		if err != nil {
			t.Fatal(err)
		}
		const epochs = 4
		reads := make([]int, len(setOf))
		for epoch := range epochs {
			at, counts := order.Epoch(7, epoch), make([]int, len(sets))
			for pos := range order.Len() {
				reads[at(pos)]++
				counts[setOf[at(pos)]]++
				for i, set := range sets {
					off := math.Abs(float64(counts[i]) - float64((pos+1)*set.Weight)/float64(sum))
					if off > 1 && len(sets) == 2 && epoch == 0 && (pos+1)%global == 0 || off > 2+float64(global)/2 {
						t.Fatalf("%v: dataset %d supplied %d of %d samples, want about %.1f",
							order, i, counts[i], pos+1, float64((pos+1)*set.Weight)/float64(sum))
					}
				}
			}
		}
		for sample, n := range reads {
			set := sets[setOf[sample]]
			passes := float64(epochs*order.Len()*set.Weight) / float64(sum*set.Rows)
			if math.Abs(float64(n)-passes) > 1+3*float64(global)/float64(set.Rows) {
				t.Fatalf("%v: sample %d was read %d times, want about %.1f", order, sample, n, passes)
			}
		}
	}
}
