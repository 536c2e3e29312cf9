package pipeline

import (
	"cmp"
	"fmt"
	"iter"
	"math"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/fault"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/pipeline/internal/view"
	"github.com/shardfeed/shardfeed/sampler"
)

// plan lists the steps of this rank.
type plan struct {
	sampler sampler.Distributed
	batches batch.Plan
	steps   int // of an epoch: DropLast may omit the last of batches
}

// newPlan returns the plan for a set.
func newPlan(c Config, s *view.Set) (p plan, err error) {
	world := max(1, c.World)
	switch {
	case c.BatchSize != 0 && c.GlobalBatch != 0:
		return p, fault.Optionf("pipeline: Config.BatchSize and Config.GlobalBatch are both set: leave out one")
	case c.BatchSize < 0 || c.BatchSize > math.MaxInt32/world:
		return p, fault.Optionf("pipeline: Config.BatchSize is %d: use 1 or more, and at most 2 billion samples for all ranks together", c.BatchSize)
	}
	d := sampler.Distributed{Rank: c.Rank, World: c.World, Seed: c.Seed, Tail: c.Tail, Global: cmp.Or(c.GlobalBatch, max(1, c.BatchSize)*world)}
	d.Data = s.Describe()
	if d.Order, err = c.order(s, d.Global); err == nil {
		err = d.Validate()
	}
	if err != nil {
		return p, err
	}
	p = plan{sampler: d, batches: d.Batches()}
	if p.steps = p.batches.Steps(); c.DropLast {
		p.steps = wholeSteps(d)
	}
	return p, nil
}

func (c Config) order(s *view.Set, global int) (sampler.Order, error) {
	if c.Sampler != nil {
		return s.Order(func(sizes view.Sizes) (sampler.Order, error) { return c.Sampler(sizes.Shards) })
	}
	if _, sorted := s.Sorted(); sorted && c.Order != "sequential" {
		return view.Neighbours{N: s.Len(), Global: global}, nil
	}
	return s.Order(func(sizes view.Sizes) (sampler.Order, error) {
		if c.orderName() == "streaming" {
			return sampler.ForBatch(c.Order, sizes.Units, global, 0)
		}
		return sampler.ForBatch(cmp.Or(c.Order, "shuffled"), sizes.Shards, global, 0)
	})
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
func (p plan) Epoch(epoch, skip int) iter.Seq[batch.Step] {
	return func(yield func(batch.Step) bool) {
		for step := range p.batches.Epoch(epoch, skip) {
			if step.Index >= p.steps || !yield(step) {
				return
			}
		}
	}
}

// Indexed lets the loader's workers compute the steps of Epoch.
func (p plan) Indexed(epoch int) (steps int, at func(index int) batch.Step) {
	if p.steps == 0 {
		return 0, nil
	}
	return p.steps, p.sampler.StepAt(epoch)
}

// Plan returns the steps of this rank, without reading them.
func (p *Pipeline) Plan() loader.Plan { return p.plan }

// Steps returns the number of batches that this rank reads in an epoch.
func (p *Pipeline) Steps() int { return p.plan.steps }

// Sampler returns the sampler of this rank. It doesn't know Config.DropLast.
func (p *Pipeline) Sampler() sampler.Distributed { return p.plan.sampler }

// Cursor returns the position after a step. Save it with the model that was trained on the step.
func (p *Pipeline) Cursor(after batch.Step) sampler.Cursor {
	return p.plan.sampler.Cursor(after.Epoch, after.Index+1)
}

// Resume returns the arguments of Epochs that continue a run from a cursor. The number of ranks
// and the global batch may have changed: see sampler.Distributed.Resume. The zero Cursor is the
// start of a run.
func (p *Pipeline) Resume(c sampler.Cursor) (epoch, skip int, err error) {
	if c == (sampler.Cursor{}) {
		return 0, 0, nil
	}
	d := p.plan.sampler
	if p.cfg.DropLast && c.Step > 0 && c.Global > 0 && c.Global != d.Global && c.Step >= d.Order.Len()/c.Global {
		c.Epoch, c.Step = c.Epoch+1, 0 // the old run had dropped the rest
	}
	if order, data, ok := strings.Cut(c.Order, " over "); d.Data != "" || ok && p.cfg.Sampler == nil {
		if err := p.set.Compare(data, p.cfg.Warn); err != nil {
			return 0, 0, err
		}
		c.Order, d.Data = order, ""
	}
	otherRows := c.Order != d.Order.String() && p.Table() != nil && p.Table().OldRows() != ""
	if c, err = d.Resume(c); err != nil && otherRows {
		err = fmt.Errorf("%w: %s", err, p.Table().OldRows())
	}
	return c.Epoch, c.Step, err
}
