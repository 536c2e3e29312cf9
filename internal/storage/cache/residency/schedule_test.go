package residency

import (
	"math"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/sampler"
)

// trace records which chunks each step of a run reads. Tests replay it to compare cache eviction policies.
type trace struct {
	steps  []batch.Step
	chunks [][]int       // the chunks that each step needs
	uses   map[int][]int // the steps that need each chunk
}

func newTrace(order order, epochs int) *trace {
	run := &trace{uses: map[int][]int{}}
	for epoch := range epochs {
		for step := range order(epoch, 0) {
			var chunks []int
			visitChunks(step.Samples, func(i int) {
				chunks = append(chunks, i)
				run.uses[i] = append(run.uses[i], len(run.steps))
			})
			step.Samples = slices.Clone(step.Samples)
			run.steps = append(run.steps, step)
			run.chunks = append(run.chunks, chunks)
		}
	}
	return run
}

// visitChunks calls visit once for each chunk that contains any of the given rows.
func visitChunks(rows []int, visit func(chunk int)) {
	var seen []int
	for _, row := range rows {
		if i := row / chunkRows; !slices.Contains(seen, i) {
			seen = append(seen, i)
			visit(i)
		}
	}
}

// countLoads replays the trace on a cache that holds capacity chunks, and returns the number of cache misses. When
// the cache is full, victim picks the chunk to evict from those that the current step does not need.
func (run *trace) countLoads(capacity int, victim func(now int, idle []int) int) (n int) {
	var cache []int
	for now, needed := range run.chunks {
		for _, i := range needed {
			if slices.Contains(cache, i) {
				continue
			}
			if len(cache) == capacity {
				idle := slices.DeleteFunc(slices.Clone(cache), func(i int) bool { return slices.Contains(needed, i) })
				k := slices.Index(cache, victim(now, idle))
				cache = slices.Delete(cache, k, k+1)
			}
			cache = append(cache, i)
			n++
		}
	}
	return n
}

// furthestNextUse returns the idle chunk whose next use is furthest in the future. This is Belady's optimal eviction
// policy.
func (run *trace) furthestNextUse(now int, idle []int) int {
	next := func(i int) int {
		k, _ := slices.BinarySearch(run.uses[i], now)
		return append(slices.Clip(run.uses[i]), math.MaxInt)[k]
	}
	return slices.MaxFunc(idle, func(a, b int) int { return next(a) - next(b) })
}

func (run *trace) leastRecentlyUsed(now int, idle []int) int {
	last := func(i int) int {
		k, _ := slices.BinarySearch(run.uses[i], now)
		return run.uses[i][k-1]
	}
	return slices.MinFunc(idle, func(a, b int) int { return last(a) - last(b) })
}

// sortForEviction must cause clearly fewer cache misses than LRU, and at most 2% more than the optimal policy,
// although it looks only one epoch ahead.
func TestSortForEviction(t *testing.T) {
	const epochs, chunks = 20, 96
	order := sampler.Distributed{Order: sampler.Interleaved(slices.Repeat([]int{chunkRows}, chunks), 4), Seed: 3, Global: 10}.Batches().Epoch
	run := newTrace(order, epochs)
	for _, c := range []struct {
		room int
		most float64 // maximum number of loads, relative to LRU
	}{{chunks / 4, 0.80}, {chunks / 2, 0.63}} {
		lru, best := run.countLoads(c.room, run.leastRecentlyUsed), run.countLoads(c.room, run.furthestNextUse)
		s := schedule{order: order, chunksOf: visitChunks}
		ours := run.countLoads(c.room, func(now int, idle []int) int {
			s.moveTo(position{run.steps[now].Epoch, run.steps[now].Index})
			s.sortForEviction(idle)
			return idle[0]
		})
		s.close()
		if float64(ours) > c.most*float64(lru) || float64(ours) > 1.02*float64(best) {
			t.Errorf("room for %d chunks: %d loads; LRU has %d, the optimum %d", c.room, ours, lru, best)
		}
	}
}

// After the training loop skips ahead or restarts, nextMissing returns the chunk needed at the new position.
func TestNextMissingAfterSeek(t *testing.T) {
	order := sampler.Distributed{Order: sampler.Sequential(100 * chunkRows), Global: chunkRows / 10}
	s := schedule{order: order.Batches().Epoch, chunksOf: visitChunks}
	defer s.close()
	s.moveTo(position{index: 0})
	for _, step := range []int{500, 0, 990} {
		s.moveTo(position{index: step})
		if n, _ := s.nextMissing(func(int) bool { return false }); n != (chunkUse{step / 10, step}) {
			t.Errorf("at step %d, chunk %d is needed next, in step %d", step, n.chunk, n.step)
		}
	}
}
