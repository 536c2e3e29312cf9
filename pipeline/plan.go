package pipeline

import (
	"cmp"
	"iter"
	"math"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/fault"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/pipeline/internal/runstate"
	"github.com/shardfeed/shardfeed/pipeline/internal/view"
	"github.com/shardfeed/shardfeed/sampler"
)

// plan lists the steps of this rank. It is never changed.
type plan struct {
	recent recentSteps // only with streams

	runState runstate.State
	sampler  sampler.Distributed
	batches  batch.Plan
	steps    int          // of an epoch: DropLast may omit the last of batches
	splitter stepSplitter // for Config.Accumulation
	stream   *streamPlan  // is set instead of runState if there are streams
}

// newPlan returns the plan of a run that begins.
func newPlan(c Config, s *view.Set) (*plan, error) {
	switch {
	case c.BatchSize != 0 && c.GlobalBatch != 0:
		return nil, fault.Optionf("pipeline: Config.BatchSize and Config.GlobalBatch are both set: leave out one")
	case c.BatchSize < 0 || c.BatchSize > math.MaxInt32/max(1, c.World):
		return nil, fault.Optionf("pipeline: Config.BatchSize is %d: use 1 or more, and at most 2 billion samples for all ranks together", c.BatchSize)
	case c.GlobalBatch < 0:
		return nil, fault.Optionf("pipeline: Config.GlobalBatch is %d: use 1 or more", c.GlobalBatch)
	}
	data := c.runData(s)
	if s.HasStreams() {
		return newStreamPlan(c, data)
	}
	return planOf(c, data, runstate.New(data))
}

// runData returns a set with the options that order it.
func (c Config) runData(s *view.Set) runstate.Data {
	global := cmp.Or(c.GlobalBatch, max(1, c.BatchSize)*max(1, c.World)*c.accumulation())
	return runstate.Data{Set: s, Order: c.Order, Sampler: c.Sampler, Global: global, World: c.World, Selected: c.Select != nil, Accumulates: c.Accumulation > 1}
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
	if p.steps = p.batches.Steps(); c.DropLast {
		p.steps = wholeSteps(d)
	}
	p.splitSteps(c, false)
	return p, nil
}

// orderName returns Order without its number of lanes.
func (c Config) orderName() string {
	name, _, _ := strings.Cut(cmp.Or(c.Order, "shuffled"), ":")
	return name
}

// wholeSteps returns the number of steps that are short on no rank.
func wholeSteps(d sampler.Distributed) int {
	d.Rank = (d.Global - 1) % max(1, d.World) // it gets the last position of a step
	return d.Len() / sampler.PerRank(d.Global, d.World, d.Rank)
}

// Epoch yields the steps of the epoch without the first skip.
func (p *plan) Epoch(epoch, skip int) iter.Seq[batch.Step] {
	return func(yield func(batch.Step) bool) {
		if p.stream != nil || p.splitter.accumulates() {
			steps, at := p.Indexed(epoch)
			for index := skip; index < steps && yield(at(index)); index++ {
			}
			return
		}
		for step := range p.batches.Epoch(epoch, skip) {
			if step.Index >= p.steps || !yield(step) {
				return
			}
		}
	}
}

// Indexed lets the loader's workers compute the steps of Epoch.
func (p *plan) Indexed(epoch int) (steps int, at func(index int) batch.Step) {
	if p.steps == 0 {
		return 0, nil
	}
	switch {
	case p.stream != nil:
		at = func(index int) batch.Step { return p.stream.rank.Step(epoch, index) }
	case p.splitter.accumulates():
		at = p.splitter.sampler.StepAt(epoch)
	default:
		at = p.sampler.StepAt(epoch)
	}
	if p.splitter.accumulates() {
		at = p.splitter.batchesAt(at)
	}
	if p.stream != nil {
		at = p.recent.keeping(at)
	}
	return p.steps, at
}

// currentPlan is the plan that a pipeline has when an epoch starts.
type currentPlan struct{ pipeline *Pipeline }

func (c currentPlan) Epoch(epoch, skip int) iter.Seq[batch.Step] {
	return c.pipeline.plan().Epoch(epoch, skip)
}

func (c currentPlan) Indexed(epoch int) (int, func(int) batch.Step) {
	return c.pipeline.plan().Indexed(epoch)
}

func (p *Pipeline) plan() *plan { return p.current.Load() }

// Plan returns the steps of this rank, without reading them.
func (p *Pipeline) Plan() loader.Plan { return p.plan() }

// Steps returns the number of batches that this rank reads in an epoch.
func (p *Pipeline) Steps() int { return p.plan().steps }

// Sampler returns the sampler of this rank. It doesn't know Config.DropLast. With
// Config.Accumulation, its steps are those of the optimizer.
func (p *Pipeline) Sampler() sampler.Distributed { return p.plan().sampler }
