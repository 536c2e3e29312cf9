package cache

import (
	"math"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/sampler"
)

// TestEviction compares the pieces that a small cache fetches: if it removes what was
// used longest ago, what is needed last as far as future can see, and what is needed last
// in the whole run, which is the optimum.
func TestEviction(t *testing.T) {
	const epochs, parts, rows = 20, 96, 320
	order := sampler.Distributed{Order: sampler.Interleaved(slices.Repeat([]int{rows}, parts), 4), Seed: 3, Global: 32}
	plan := order.Batches()
	piecesOf := func(samples []int) (lengths []int) {
		for _, s := range samples {
			if !slices.Contains(lengths, s/rows) {
				lengths = append(lengths, s/rows)
			}
		}
		return lengths
	}
	var steps []batch.Step
	uses := make([][]int, parts) // the steps that need each piece
	for epoch := range epochs {
		for step := range plan.Epoch(epoch, 0) {
			for _, i := range piecesOf(step.Samples) {
				uses[i] = append(uses[i], len(steps))
			}
			steps = append(steps, step)
		}
	}
	// fetches runs all steps. victim chooses one of the pieces that the step doesn't need.
	fetches := func(room int, victim func(now int, free []int) int) (n int) {
		var cache []int
		for now, step := range steps {
			needed := piecesOf(step.Samples)
			for _, i := range needed {
				if slices.Contains(cache, i) {
					continue
				}
				if n++; len(cache) == room {
					free := slices.DeleteFunc(slices.Clone(cache), func(i int) bool { return slices.Contains(needed, i) })
					i := slices.Index(cache, victim(now, free))
					cache = slices.Delete(cache, i, i+1)
				}
				cache = append(cache, i)
			}
		}
		return n
	}
	next := func(now, i int) int {
		k, _ := slices.BinarySearch(uses[i], now)
		return append(slices.Clip(uses[i]), math.MaxInt)[k]
	}
	last := func(now, i int) int {
		k, _ := slices.BinarySearch(uses[i], now)
		return uses[i][k-1]
	}
	for _, c := range []struct {
		share int     // of the data that the cache has room for
		most  float64 // fetches, compared with LRU
	}{{4, 0.80}, {2, 0.63}} {
		lru := fetches(parts/c.share, func(now int, free []int) int {
			return slices.MinFunc(free, func(a, b int) int { return last(now, a) - last(now, b) })
		})
		best := fetches(parts/c.share, func(now int, free []int) int {
			return slices.MaxFunc(free, func(a, b int) int { return next(now, a) - next(now, b) })
		})
		f := newFuture(plan.Epoch, func(samples []int, visit func(int)) {
			for _, i := range piecesOf(samples) {
				visit(i)
			}
		})
		ours := fetches(parts/c.share, func(now int, free []int) int {
			f.reach(place{steps[now].Epoch, steps[now].Index})
			f.rank(free)
			return free[0]
		})
		f.close()
		t.Logf("room for 1/%d: LRU fetches %d pieces, we %.3f of it, the optimum %.3f", c.share, lru, float64(ours)/float64(lru), float64(best)/float64(lru))
		if float64(ours) > c.most*float64(lru) || float64(ours) > 1.02*float64(best) {
			t.Errorf("room for 1/%d: %d fetches; LRU has %d, the optimum %d", c.share, ours, lru, best)
		}
	}
}

// If a loop jumps ahead or starts again, missing returns the piece that it needs next.
func TestJumps(t *testing.T) {
	order := sampler.Distributed{Order: sampler.Sequential(1000), Global: 1}
	f := newFuture(order.Batches().Epoch, func(samples []int, visit func(int)) { visit(samples[0] / 10) })
	defer f.close()
	f.reach(place{index: 0})
	for _, step := range []int{500, 0, 990} {
		f.reach(place{index: step})
		if n, _ := f.missing(func(int) bool { return false }); n != (need{step / 10, step}) {
			t.Errorf("at step %d, piece %d is needed next, in step %d", step, n.piece, n.step)
		}
	}
}
