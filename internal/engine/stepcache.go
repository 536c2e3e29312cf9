package engine

import (
	"iter"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine/tally"
)

// This file caches the steps of a plan. A step is the list of samples in one batch, and computing it can be
// expensive. Besides the loader, two components request steps: the tables, which prefetch the shards of future steps,
// and the counter, which counts the rows of the steps that the loader has just read.

// epochSteps provides random access to the steps of one epoch. Reusing it avoids setting up the epoch's sampling
// order again.
type epochSteps struct {
	epoch  int
	count  int                        // the number of steps
	stepAt func(index int) batch.Step // returns the step with the given index
}

// prepareEpoch sets up the sampling order for the given epoch, and returns an accessor for its steps.
func (p *samplingPlan) prepareEpoch(epoch int) epochSteps {
	count, at := p.Indexed(epoch)
	return epochSteps{epoch: epoch, count: count, stepAt: at}
}

// prefetchSchedule returns a function that yields the same steps as p.Epoch, but caches the sampling order of recent
// epochs. It is meant for shard prefetching, which makes frequent calls for a few steps at a time.
func (p *samplingPlan) prefetchSchedule() func(epoch, skip int) iter.Seq[batch.Step] {
	var mu sync.Mutex
	var recent [3]epochSteps // a table looks up to two epochs ahead
	return func(epoch, skip int) iter.Seq[batch.Step] {
		mu.Lock()
		defer mu.Unlock()
		cached := &recent[uint(epoch)%uint(len(recent))]
		if cached.stepAt == nil || cached.epoch != epoch {
			*cached = p.prepareEpoch(epoch)
		}
		steps := *cached
		if steps.stepAt == nil { // the epoch has no steps, or they can only be computed in sequence
			return p.Epoch(epoch, skip)
		}
		return func(yield func(batch.Step) bool) {
			for index := skip; index < steps.count; index++ {
				if !yield(steps.stepAt(index)) {
					return
				}
			}
		}
	}
}

// stepCache caches the latest steps of a plan, by their index.
type stepCache [256]atomic.Pointer[batch.Step]

// wrap returns a function that calls stepAt and caches a copy of each result. The copy is needed because the caller
// may modify the step.
func (c *stepCache) wrap(stepAt func(index int) batch.Step) func(index int) batch.Step {
	return func(index int) batch.Step {
		step := stepAt(index)
		cached := step
		cached.Samples = slices.Clone(step.Samples)
		c.entry(index).Store(&cached)
		return step
	}
}

// entry returns the cache entry for a step index. Indices that differ by a multiple of len(c) share an entry.
func (c *stepCache) entry(index int) *atomic.Pointer[batch.Step] {
	return &c[uint(index)%uint(len(c))]
}

// stepFinder looks up the samples of a step so that they can be counted. It reuses steps that the loader has recently
// computed where possible.
type stepFinder struct {
	plan        *samplingPlan              // computes steps
	latestEpoch atomic.Pointer[epochSteps] // the last epoch for which a step was computed
	// loaderPlan is the loader's current plan, whose step cache is checked first. It differs from plan only after
	// Pipeline.Resume has installed an equivalent plan.
	loaderPlan atomic.Pointer[samplingPlan]
}

// find returns the step at pos, from the cache if possible. The caller must not modify its samples.
func (f *stepFinder) find(pos tally.Position) batch.Step {
	cached := f.loaderPlan.Load().recent.entry(pos.Step).Load() // the entry may contain a different step
	if cached != nil && cached.Epoch == pos.Epoch && cached.Index == pos.Step {
		return *cached
	}
	steps := f.latestEpoch.Load()
	if steps == nil || steps.epoch != pos.Epoch {
		steps = new(f.plan.prepareEpoch(pos.Epoch))
		f.latestEpoch.Store(steps)
	}
	return steps.stepAt(pos.Step)
}
