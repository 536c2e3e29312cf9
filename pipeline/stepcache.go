package pipeline

import (
	"iter"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline/internal/tally"
)

// This file caches the steps of a plan. A step is the list of samples in one batch, and computing it can be
// expensive. Besides the loader, two others ask for steps: the tables, which prefetch the shards of future steps,
// and the counter, which counts the rows of the steps that the loader has just read.

// epochSteps is the result of plan.Indexed for one epoch. Keeping it saves the setup of the epoch's order.
type epochSteps struct {
	epoch  int
	count  int                        // the number of steps
	stepAt func(index int) batch.Step // computes a step
}

// prepareEpoch sets up the order of an epoch.
func (p *samplingPlan) prepareEpoch(epoch int) epochSteps {
	count, at := p.Indexed(epoch)
	return epochSteps{epoch: epoch, count: count, stepAt: at}
}

// prefetchSchedule returns a variant of plan.Epoch for the tables. They call it often, for a few steps at a time, so it
// keeps the setup of recent epochs.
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

// wrap wraps at so that it caches each step. It caches a copy, since the caller may change the step.
func (c *stepCache) wrap(stepAt func(index int) batch.Step) func(index int) batch.Step {
	return func(index int) batch.Step {
		step := stepAt(index)
		cached := step
		cached.Samples = slices.Clone(step.Samples)
		c.entry(index).Store(&cached)
		return step
	}
}

// entry returns the cache entry for a step index. Indices that differ by a multiple of len(r) share an entry.
func (c *stepCache) entry(index int) *atomic.Pointer[batch.Step] {
	return &c[uint(index)%uint(len(c))]
}

// stepFinder finds steps for the counter. It takes a step from the loader's recent steps if possible, and otherwise
// computes it.
type stepFinder struct {
	plan        *samplingPlan              // computes steps
	latestEpoch atomic.Pointer[epochSteps] // the last epoch for which a step was computed
	// loaderPlan is the plan that the loader reads, and so the one that has the recent steps. It is the same as
	// plan, until Pipeline.Resume gives the loader a new plan with identical steps.
	loaderPlan atomic.Pointer[samplingPlan]
}

// find returns the step at a position. The caller must not change it.
func (f *stepFinder) find(pos tally.Position) batch.Step {
	cached := f.loaderPlan.Load().recent.entry(pos.Step).Load() // the cell may contain a different step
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
