package pipeline

import (
	"cmp"
	"iter"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/rows/accumulation"
	"github.com/shardfeed/shardfeed/pipeline/internal/runstate"
	"github.com/shardfeed/shardfeed/pipeline/internal/streamstate"
	"github.com/shardfeed/shardfeed/pipeline/internal/view"
	"github.com/shardfeed/shardfeed/sampler"
)

// plan says which samples this rank reads in each step of each epoch. It computes them from the seed,
// and reads no rows. The steps of a plan never change: Resume replaces the whole plan.
//
// The sampler produces optimizer steps, and the plan yields one step per batch. The two are the same unless
// Config.Accumulation splits each optimizer step into several batches.
type plan struct {
	recent recentSteps // caches the latest steps; used only with streams

	runState runstate.State      // the sampling order and its history, as cursors record them
	sampler  sampler.Distributed // this rank's share of the order, in optimizer steps
	batches  batch.Plan          // groups the sampler's samples into steps; its Size is this rank's batch size
	steps    int                 // batches per epoch, after Config.DropLast and Config.Accumulation
	splitter stepSplitter        // for Config.Accumulation
	stream   *streamPlan         // is set instead of runState if there are streams
}

// newPlan returns the plan for a run that starts from the beginning.
func newPlan(c Config, s *view.Set) (*plan, error) {
	switch {
	case c.BatchSize != 0 && c.GlobalBatch != 0:
		return nil, fault.Optionf("pipeline: Config.BatchSize cannot be combined with Config.GlobalBatch; set only one of them")
	case c.BatchSize < 0 || c.BatchSize > math.MaxInt32/max(1, c.World):
		return nil, fault.Optionf("pipeline: invalid Config.BatchSize %d: must be at least 1, "+
			"and the global batch size must not exceed 2 billion", c.BatchSize)
	case c.GlobalBatch < 0:
		return nil, fault.Optionf("pipeline: invalid Config.GlobalBatch %d: must be at least 1", c.GlobalBatch)
	}
	data := c.runData(s)
	if !s.HasStreams() {
		return planOf(c, data, runstate.New(data))
	}
	run, err := streamstate.New(streamstate.Data{Data: data, DropLast: c.DropLast})
	if err != nil {
		return nil, err
	}
	return streamPlanOf(c, data, run)
}

// checkPlanOptions reports mistakes in the batch size, the ranks and the order before any data is
// opened. It makes a plan for empty data.
func checkPlanOptions(c Config) error {
	c.Sampler = nil // do not call the user's function with placeholder data
	_, err := newPlan(c, new(view.Set))
	return err
}

// runData returns a set together with the options that determine its order.
func (c Config) runData(s *view.Set) runstate.Data {
	global := cmp.Or(c.GlobalBatch, max(1, c.BatchSize)*max(1, c.World)*c.accumulation())
	return runstate.Data{
		Set:         s,
		Order:       c.Order,
		Sampler:     c.Sampler,
		Global:      global,
		World:       c.World,
		Selected:    c.Select != nil,
		Accumulates: c.Accumulation > 1,
	}
}

// planOf returns the plan for a run state.
func planOf(c Config, data runstate.Data, run runstate.State) (*plan, error) {
	order, err := run.Build(data)
	if err != nil {
		return nil, err
	}
	d := sampler.Distributed{Order: order, Rank: c.Rank, World: c.World, Seed: c.Seed, Tail: c.Tail, Global: data.Global, Data: run.Text(data.Set)}
	if err := d.Validate(); err != nil {
		return nil, err
	}
	p := &plan{runState: run, sampler: d, batches: d.Batches()}
	// DropLast is applied to a copy, only to count the steps. Epoch then stops after that many.
	counted := p.batches
	counted.DropLast = c.DropLast
	p.steps = counted.Steps()
	const endless = false // only streams can be endless
	p.splitSteps(c, endless)
	return p, nil
}

// streamPlanOf is planOf for data with streams.
func streamPlanOf(c Config, data runstate.Data, run streamstate.Run) (*plan, error) {
	order, err := run.Order(streamstate.Data{Data: data, DropLast: c.DropLast})
	if err != nil {
		return nil, err
	}
	d := sampler.Distributed{Order: order, Rank: c.Rank, World: c.World, Seed: c.Seed, Tail: c.Tail, Global: data.Global}
	if err := d.Validate(); err != nil {
		return nil, err
	}
	rank := order.Deal(c.Seed, c.Rank, c.World, c.Tail) // this rank's share of the order
	p := &plan{sampler: d, batches: d.Batches(), steps: rank.Steps(), stream: &streamPlan{Run: run, rank: rank}}
	if c.DropLast {
		p.steps = order.Len() / d.Global
	}
	p.splitSteps(c, data.Set.Endless())
	return p, nil
}

// splitSteps applies Config.Accumulation. It sets p.splitter, and converts p.steps and p.batches.Size to batches.
//
// An epoch consists of full optimizer steps, and possibly one short step with the remaining samples. All ranks must
// divide the short step into the same number of batches. For example, take 60 samples, 2 ranks, a batch size of 4 and
// an Accumulation of 3. There are 2 full steps of 24 samples, and a short one of 12, which is 2 batches on each rank.
// So the epoch has 2*3 + 2 = 8 batches.
func (p *plan) splitSteps(c Config, endless bool) {
	if c.Accumulation <= 1 {
		return
	}
	d := p.sampler
	batchesPerStep := c.Accumulation
	world := max(1, c.World)
	fullSteps := d.Order.Len() / d.Global
	shortStepRows := d.Order.Len() % d.Global // for all ranks together
	rankHasShortStep := p.steps > fullSteps   // p.steps still counts optimizer steps
	p.splitter = stepSplitter{fullSteps: fullSteps, size: divideUp(p.batches.Size, batchesPerStep), sampler: d}

	// Count the batches of the short step, unless DropLast has removed it. (It stays if padding has filled it.)
	if rankHasShortStep || !c.DropLast {
		// So that all ranks agree, assume the worst case: the most rows of any rank, in the smallest batches of any.
		smallestShare := sampler.PerRank(d.Global, world, world-1) // the last rank's rows in a full step
		smallestBatch := divideUp(smallestShare, batchesPerStep)
		batchesNeeded := divideUp(p.mostRows(shortStepRows), smallestBatch)
		p.splitter.lastBatches = min(batchesPerStep, batchesNeeded)
	}
	if d.Tail == sampler.Uneven && p.steps == fullSteps {
		// This rank has no row in the short step, so it needs padding to get as many batches as the others.
		p.splitter.sampler.Tail = sampler.Pad
	}

	p.steps = fullSteps*batchesPerStep + p.splitter.lastBatches
	p.batches.Size = p.splitter.size
	p.splitter.Shape = accumulation.Shape{Batches: batchesPerStep, Ranks: world}
	if !endless {
		p.splitter.Epoch = p.steps // the epoch length in batches, which cursors record
	}
}

// mostRows returns the most rows that any rank can get from a short optimizer step, in any epoch. rows is
// the size of that step for all ranks together.
func (p *plan) mostRows(rows int) int {
	world := max(1, p.sampler.World)
	if rows == 0 || p.sampler.Tail == sampler.Drop {
		return rows / world
	}
	if p.stream == nil {
		return divideUp(rows, world)
	}
	// Streams divide the global batch into a fixed number of shares, called slots (see sampler.Endless). Rounding can
	// give a rank one extra row if the ranks' shares are unequal, or do not line up with the slots (3 ranks, 8 slots).
	unequalShares := p.sampler.Global%world != 0
	misalignedSlots := p.stream.Slots%world != 0 && world%p.stream.Slots != 0
	if unequalShares || misalignedSlots {
		return min(rows, divideUp(rows, world)+1)
	}
	return divideUp(rows, world)
}

// cursor returns the position after done batches of an epoch. It omits the bookmarks (file positions) of
// streams.
func (p *plan) cursor(epoch, done int) sampler.Cursor {
	c := p.sampler.Cursor(epoch, done)
	c.Order = p.splitter.Order(c.Order) // adds the accumulation settings, if any
	return c
}

// Epoch yields the steps of an epoch, omitting the first skip steps.
func (p *plan) Epoch(epoch, skip int) iter.Seq[batch.Step] {
	return func(yield func(batch.Step) bool) {
		// p.batches handles neither streams nor gradient accumulation, so such steps are computed by index.
		if p.stream != nil || p.splitter.accumulates() {
			steps, at := p.Indexed(epoch)
			for index := skip; index < steps; index++ {
				if !yield(at(index)) {
					return
				}
			}
			return
		}
		// In the usual case, yield the sampler's steps. Stopping at p.steps applies Config.DropLast.
		for step := range p.batches.Epoch(epoch, skip) {
			if step.Index >= p.steps || !yield(step) {
				return
			}
		}
	}
}

// Indexed returns the number of steps, and a function that computes any one of them. It lets the
// loader's workers compute steps in parallel.
func (p *plan) Indexed(epoch int) (steps int, at func(index int) batch.Step) {
	if p.steps == 0 {
		return 0, nil
	}
	var optimizerStepAt func(index int) batch.Step
	switch {
	case p.stream != nil:
		optimizerStepAt = func(index int) batch.Step { return p.stream.rank.Step(epoch, index) }
	case p.splitter.accumulates(): // its copy of the sampler may add padding: see splitSteps
		optimizerStepAt = p.splitter.sampler.StepAt(epoch)
	default:
		optimizerStepAt = p.sampler.StepAt(epoch)
	}
	at = optimizerStepAt
	if p.splitter.accumulates() {
		at = p.splitter.batchesAt(optimizerStepAt)
	}
	if p.stream != nil {
		at = p.recent.keeping(at)
	}
	return p.steps, at
}

// lookAhead returns a variant of Epoch that tables use for prefetching. They call it often, for a few steps at a
// time, so it caches the setup of recent epochs, which is expensive for some orders.
func (p *plan) lookAhead() func(epoch, skip int) iter.Seq[batch.Step] {
	var mu sync.Mutex
	var recent [3]struct { // a table looks up to two epochs ahead
		epoch, steps int
		at           func(index int) batch.Step
	}
	return func(epoch, skip int) iter.Seq[batch.Step] {
		mu.Lock()
		defer mu.Unlock()
		cached := &recent[uint(epoch)%uint(len(recent))]
		if cached.at == nil || cached.epoch != epoch {
			cached.epoch = epoch
			cached.steps, cached.at = p.Indexed(epoch)
		}
		steps, at := cached.steps, cached.at
		if at == nil { // the epoch has no steps, or they can only be computed in sequence
			return p.Epoch(epoch, skip)
		}
		return func(yield func(batch.Step) bool) {
			for index := skip; index < steps; index++ {
				if !yield(at(index)) {
					return
				}
			}
		}
	}
}

// recentSteps caches the latest steps of a plan, so that the counter need not compute them again.
type recentSteps [256]atomic.Pointer[batch.Step]

// keeping wraps at so that it caches each step. It caches a copy, since the caller may change the step.
func (r *recentSteps) keeping(at func(index int) batch.Step) func(index int) batch.Step {
	return func(index int) batch.Step {
		step := at(index)
		cached := step
		cached.Samples = slices.Clone(step.Samples)
		r.cell(index).Store(&cached)
		return step
	}
}

// cell returns the cache entry for a step index. Indices that differ by a multiple of len(r) share an entry.
func (r *recentSteps) cell(index int) *atomic.Pointer[batch.Step] {
	return &r[uint(index)%uint(len(r))]
}

// currentPlan holds the plan of a pipeline, which Resume may replace. As a loader.Plan, it uses the plan
// that it holds when an epoch starts.
type currentPlan struct{ atomic.Pointer[plan] }

func (c *currentPlan) Epoch(epoch, skip int) iter.Seq[batch.Step] { return c.Load().Epoch(epoch, skip) }

func (c *currentPlan) Indexed(epoch int) (int, func(int) batch.Step) { return c.Load().Indexed(epoch) }

// HasStreams reports whether the plan reads streams. If so, a loader keeps its prefetch depth fixed.
func (p *plan) HasStreams() bool { return p.stream != nil }
