package pipeline

import (
	"fmt"
	"math"
	"slices"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/accumulation"
	"github.com/shardfeed/shardfeed/internal/fault"
	"github.com/shardfeed/shardfeed/sampler"
)

// Config.Accumulation is a layer over a plan. The plan's sampler, run state and streams know only the
// optimizer's steps. This file cuts a rank's share of such a step into the batches that the loop gets,
// and converts between the two ways to count.

// accumulation returns Accumulation with its default.
func (c Config) accumulation() int { return max(1, c.Accumulation) }

// checkAccumulation fails if Accumulation doesn't fit the other options.
func (c Config) checkAccumulation() error {
	world := max(1, c.World)
	switch {
	case c.Accumulation < 0 || c.Accumulation > max(1, math.MaxInt32/world/max(1, c.BatchSize)):
		return fault.Optionf("pipeline: Config.Accumulation is %d: use 1 or more, and at most 2 billion samples in an optimizer step", c.Accumulation)
	case c.Accumulation <= 1:
		return nil
	case c.Sampler != nil:
		return fault.Optionf("pipeline: Config.Accumulation is for the orders of Config.Order: with Config.Sampler, leave it out, and accumulate in the loop alone")
	case c.GlobalBatch > 0 && c.GlobalBatch < world*c.Accumulation:
		return fault.Optionf("pipeline: Config.GlobalBatch is %d, which can't fill %d batches on each of %d ranks: it counts the samples of a whole optimizer step, so enlarge it, or lower Config.Accumulation", c.GlobalBatch, c.Accumulation, world)
	}
	return nil
}

// stepSplitter cuts the optimizer steps of a rank into batches. Its zero value leaves them whole.
type stepSplitter struct {
	accumulation.Shape
	whole   int // the optimizer steps of an epoch that aren't short
	last    int // the batches of the short one after them, or 0
	size    int // of a batch
	sampler sampler.Distributed
}

// splitSteps makes a new plan give batches in place of optimizer steps.
func (p *plan) splitSteps(c Config, endless bool) {
	if c.Accumulation <= 1 {
		return
	}
	d, k, world := p.sampler, c.Accumulation, max(1, c.World)
	rest := d.Order.Len() % d.Global
	p.splitter = stepSplitter{whole: d.Order.Len() / d.Global, size: divideUp(p.batches.Size, k), sampler: d}
	if !c.DropLast || p.steps > p.splitter.whole { // padding may fill the last step
		smallest := divideUp(sampler.PerRank(d.Global, world, world-1), k) // of the ranks' batches
		p.splitter.last = min(k, divideUp(p.mostRows(rest), smallest))
	}
	if d.Tail == sampler.Uneven && p.steps == p.splitter.whole { // the rank has no row in the short step
		p.splitter.sampler.Tail = sampler.Pad
	}
	p.steps = p.splitter.whole*k + p.splitter.last
	p.batches.Size = p.splitter.size
	p.splitter.Shape = accumulation.Shape{Batches: k, Ranks: world}
	if !endless {
		p.splitter.Epoch = p.steps
	}
}

// mostRows returns the most rows that a rank can have in a short optimizer step, in any epoch.
func (p *plan) mostRows(rows int) int {
	world := max(1, p.sampler.World)
	if rows == 0 || p.sampler.Tail == sampler.Drop {
		return rows / world
	}
	if p.stream != nil && (p.sampler.Global%world != 0 || p.stream.Slots%world != 0 && world%p.stream.Slots != 0) {
		return min(rows, divideUp(rows, world)+1) // the rank has a larger share, or that is rounded in two slots
	}
	return divideUp(rows, world)
}

func divideUp(a, b int) int { return (a + b - 1) / b }

// accumulates reports whether an optimizer step has several batches.
func (c stepSplitter) accumulates() bool { return c.Batches > 1 }

// stepOf returns the optimizer step that has a batch.
func (c stepSplitter) stepOf(index int) int { return index / max(1, c.Batches) }

// stepsOf returns the most optimizer steps that some batches in a row belong to.
func (c stepSplitter) stepsOf(batches int) int {
	if !c.accumulates() {
		return batches
	}
	return divideUp(batches, c.Batches) + 1
}

// batchesAt returns the batches of an epoch by their index, from its optimizer steps. It keeps the
// latest steps, since all their batches are asked for at about the same time.
func (c stepSplitter) batchesAt(stepAt func(int) batch.Step) func(index int) batch.Step {
	var recent [2]atomic.Pointer[batch.Step]
	return func(index int) batch.Step {
		number := c.stepOf(index)
		kept := &recent[number%len(recent)]
		step := kept.Load()
		if step == nil || step.Index != number {
			step = new(stepAt(number))
			kept.Store(step)
		}
		return c.batchOf(*step, index)
	}
}

// batchOf returns the batch with an index in the epoch, from its optimizer step.
func (c stepSplitter) batchOf(step batch.Step, index int) batch.Step {
	samples, j := step.Samples, index%c.Batches
	start := func(j int) int { return j * len(samples) / c.Batches }
	if step.Index >= c.whole {
		// A rank with fewer rows than batches repeats its last row, as padding.
		missing := max(0, c.last-len(samples))
		samples = slices.Concat(samples, slices.Repeat(samples[len(samples)-1:], missing))
		start = func(j int) int {
			if j == c.last {
				return len(samples)
			}
			return min(j*c.size, len(samples)-(c.last-j)) // each later batch needs a row
		}
	}
	from, to := start(j), start(j+1)
	padded := max(0, to-max(from, step.Rows()))
	return batch.Step{Epoch: step.Epoch, Index: index, Samples: slices.Clone(samples[from:to]), Padded: padded}
}

// cursor returns the position after some batches of an epoch, without bookmarks.
func (p *plan) cursor(epoch, done int) sampler.Cursor {
	c := p.sampler.Cursor(epoch, done)
	c.Order = p.splitter.Order(c.Order)
	return c
}

// splitCursor returns the cursor of a run's optimizer, which counts finished optimizer steps, and the
// batches of the next one that are done. A cursor without accumulation is returned as it is.
func splitCursor(c sampler.Cursor) (optimizer sampler.Cursor, within int, shape accumulation.Shape, err error) {
	optimizer = c
	if shape, optimizer.Order, err = accumulation.Parse(c.Order); err != nil {
		return c, 0, shape, err
	}
	if c.Step > 0 { // sampler.Distributed.Resume refuses a negative one
		optimizer.Step, within = shape.Steps(c.Step)
	}
	return optimizer, within, shape, nil
}

// finishedSteps returns how many optimizer steps are over after some batches of an epoch.
func (p *plan) finishedSteps(done int) int {
	steps, _ := p.splitter.Steps(done)
	return steps
}

// continueBatches is continuation for cursors that count batches, as the position that it returns does.
func (p *Pipeline) continueBatches(c sampler.Cursor) (next *plan, at sampler.Cursor, err error) {
	saved, within, shape, err := splitCursor(c)
	if err != nil {
		return nil, c, err
	}
	if within > 0 {
		next, at, err = p.continueStep(c, saved, shape)
	} else {
		next, at, err = p.continuation(saved)
	}
	if err != nil && within == 0 && shape.Batches > 1 && saved.Global != p.fresh.sampler.Global {
		err = fmt.Errorf("%w (steps are those of the optimizer, which had %d batches each)", err, shape.Batches)
	}
	if err != nil || !next.splitter.accumulates() {
		return next, at, err
	}
	if at.Epoch != saved.Epoch {
		within = 0
	}
	at.Step = min(at.Step*next.splitter.Batches+within, next.steps)
	return next, at, nil
}

// continueStep is continuation for a cursor within an optimizer step, whose parts are saved and shape.
// That step must have the same batches as before, so neither the shape nor the data may have changed.
func (p *Pipeline) continueStep(c, saved sampler.Cursor, shape accumulation.Shape) (*plan, sampler.Cursor, error) {
	before := saved.Step * shape.Batches
	after := before + shape.Batches
	if shape.Epoch > 0 {
		after = min(after, shape.Epoch)
	}
	where := fmt.Sprintf("sampler: the cursor is within an optimizer step, after batch %d of epoch %d", c.Step, c.Epoch)
	nearest := fmt.Sprintf("resume from the end of an optimizer step, such as after batch %d or %d", before, after)
	world, global := max(1, p.cfg.World), p.fresh.sampler.Global
	if shape.Batches != p.cfg.accumulation() || shape.Ranks != world || c.Global != global {
		const text = "%s, an accumulation of %d and %d rows in an optimizer step"
		then := fmt.Sprintf(text, plural(shape.Ranks, "rank"), shape.Batches, c.Global)
		now := fmt.Sprintf(text, plural(world, "rank"), p.cfg.accumulation(), global)
		return nil, c, fmt.Errorf("%s. It had %s, and this run has %s: keep those, or %s", where, then, now, nearest)
	}
	if !p.cfg.AllowChanges {
		return p.continuation(saved)
	}
	strict := &Pipeline{cfg: p.cfg, set: p.set, reader: p.reader, fresh: p.fresh, own: p.own}
	strict.cfg.AllowChanges = false
	strict.current.Store(p.plan())
	next, at, err := strict.continuation(saved)
	if err != nil {
		return nil, c, fault.Optionf("%s, where Config.AllowChanges has no effect: if the data has changed, %s. Here, %w", where, nearest, err)
	}
	return next, at, nil
}
