package pipeline

import (
	"errors"
	"fmt"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/fault"
	"github.com/shardfeed/shardfeed/pipeline/internal/runstate"
	"github.com/shardfeed/shardfeed/pipeline/internal/streamstate"
	"github.com/shardfeed/shardfeed/sampler"
)

// Cursor returns the position after a step. Save it with the model that was trained on the step.
// With a [Stream], save each rank's cursor: see [JoinCursors].
func (p *Pipeline) Cursor(after batch.Step) sampler.Cursor {
	plan := p.plan()
	c := plan.cursor(after.Epoch, after.Index+1)
	if plan.stream != nil {
		steps, within := plan.splitter.Steps(c.Step)
		c.Bookmarks = plan.stream.bookmarks(c.Epoch, steps, within > 0)
		c.Bookmarks = p.withCounts(c, after)
	}
	return c
}

// Resume returns the arguments of Epochs that continue a run from a cursor. The number of ranks
// and the global batch may have changed: see sampler.Distributed.Resume. A [Stream] goes on with any
// global batch. With Config.AllowChanges, the data may have changed too. The zero Cursor is the start
// of a run.
//
// The pipeline takes over what the cursor records: the lanes of "streaming:auto", and the stages of a
// mixture that has changed. So call Resume before Epochs, Plan and Sampler. If it fails, nothing changes.
func (p *Pipeline) Resume(c sampler.Cursor) (epoch, skip int, err error) {
	p.resuming.Lock()
	defer p.resuming.Unlock()
	next, at, err := p.continueBatches(c)
	if err != nil {
		return 0, 0, err
	}
	adoptCounts, err := p.resumeCounts(c, next, at.Epoch, at.Step)
	if err == nil {
		err = p.adopt(next)
	}
	if err != nil {
		return 0, 0, err
	}
	adoptCounts()
	return at.Epoch, at.Step, nil
}

// adopt makes a plan the pipeline's.
func (p *Pipeline) adopt(next *plan) error {
	p.arrange(next)
	before := p.current.Swap(next)
	if p.own || next.steps == 0 || next.sampler.Order.String() == before.sampler.Order.String() {
		return nil
	}
	err := p.follow()
	if err != nil {
		p.arrange(before)
		p.current.Store(before)
		_ = p.follow() // it has worked before
	}
	return err
}

// continuation returns the plan that continues a run, and the position in it.
func (p *Pipeline) continuation(c sampler.Cursor) (*plan, sampler.Cursor, error) {
	if c == (sampler.Cursor{}) {
		return p.fresh, c, nil
	}
	if p.set.HasStreams() {
		return p.resumeStreams(c)
	}
	if streamstate.Describes(c.Order) {
		return nil, c, errors.New("sampler: the cursor is from another data set: that had a stream, and this one has none: make it as before, or keep the stream in the mixture with the weight 0")
	}
	if err := runstate.CheckVersion(c.Order); err != nil {
		return nil, c, err
	}
	if runstate.IsRecorded(c.Order) || runstate.IsRecorded(p.fresh.sampler.Cursor(0, 0).Order) {
		return p.resumeRunState(c)
	}
	at, refusal := p.resumeSame(c)
	if refusal == nil || p.cfg.Sampler != nil || p.cfg.Select != nil {
		return p.fresh, at, refusal
	}
	next, at, err := p.resumeRunState(c)
	if errors.Is(err, runstate.ErrUnknown) || errors.Is(err, runstate.ErrOther) && !p.fresh.runState.Mixes() {
		err = refusal // it says more
	}
	return next, at, err
}

// resumeSame returns the position of a cursor in the fresh plan, if that has the same data and order.
func (p *Pipeline) resumeSame(c sampler.Cursor) (_ sampler.Cursor, err error) {
	d := p.fresh.sampler
	if c.Step > 0 && c.Global > 0 && c.Global != d.Global && c.Step >= d.Order.Len()/c.Global && p.dropsShortStep(c, d.Order.Len()) {
		c.Epoch, c.Step = c.Epoch+1, 0 // the old run had dropped the rest
	}
	if order, data, ok := strings.Cut(c.Order, " over "); d.Data != "" || ok && p.cfg.Sampler == nil {
		if err := p.set.Compare(data, p.cfg.Warn); err != nil {
			return c, err
		}
		c.Order, d.Data = order, ""
	}
	otherRows := c.Order != d.Order.String() && p.oldRows() != ""
	if c, err = d.Resume(c); err != nil && otherRows {
		err = fmt.Errorf("%w: %s", err, p.oldRows())
	}
	return c, err
}

// resumeRunState is continuation for a run that has a recorded run state, or whose data has changed.
func (p *Pipeline) resumeRunState(c sampler.Cursor) (*plan, sampler.Cursor, error) {
	saved, err := runstate.Parse(c.Order)
	if err != nil {
		return nil, c, err
	}
	if err := p.checkSettings(c); err != nil {
		return nil, c, err
	}
	at := p.positionOf(c, saved.Length())
	data := p.cfg.runData(p.set)
	next, err := saved.Continue(data, at)
	if err == nil {
		err = p.checkChanges(next.Changes)
	}
	if err != nil {
		if advice := p.oldRows(); advice != "" {
			err = fmt.Errorf("%w: %s", err, advice)
		}
		return nil, c, fmt.Errorf("sampler: the cursor is from another data set: %w", err)
	}
	plan, err := planOf(p.cfg, data, next.State)
	if err != nil {
		return nil, c, fmt.Errorf("sampler: the cursor doesn't fit the data: %w", err)
	}
	return p.resumeAt(plan, c, at, next.Warnings)
}

// checkChanges fails if the data of a run has changed, and Config.AllowChanges isn't set.
func (p *Pipeline) checkChanges(changes []string) error {
	if len(changes) == 0 || p.cfg.AllowChanges {
		return nil
	}
	return fault.Optionf("%s: to go on with that, set Config.AllowChanges", strings.Join(changes, "; "))
}

// resumeAt returns the results of continuation, once the plan and the position in it are known. It fails
// if the position isn't a step of the new global batch. Otherwise it gives the warnings.
func (p *Pipeline) resumeAt(next *plan, c sampler.Cursor, at runstate.EpochPosition, warnings []string) (*plan, sampler.Cursor, error) {
	c.Order = next.sampler.Cursor(0, 0).Order
	if next.stream != nil { // its position is a step of the new batch already
		c.Global = next.sampler.Global
	}
	c.Epoch = at.Epoch
	c.Step = at.Position / c.Global
	c, err := next.sampler.Resume(c)
	if err != nil {
		return nil, c, err
	}
	for _, warning := range warnings {
		p.cfg.Warn(warning)
	}
	return next, c, nil
}

func (p *Pipeline) oldRows() string {
	if p.Table() == nil {
		return ""
	}
	return p.Table().OldRows()
}

// checkSettings fails if a cursor has another seed or tail, or impossible numbers.
func (p *Pipeline) checkSettings(c sampler.Cursor) error {
	d := p.fresh.sampler
	c.Order, c.Step = d.Cursor(0, 0).Order, min(c.Step, 0)
	_, err := d.Resume(c)
	return err
}

// positionOf returns the position of a cursor in a run whose epochs have a length.
func (p *Pipeline) positionOf(c sampler.Cursor, length int) runstate.EpochPosition {
	whole, rest := length/c.Global, length%c.Global
	dropsRest := p.dropsShortStep(c, length) || c.Tail == sampler.Drop && rest < max(1, p.cfg.World)
	if c.Step > whole || c.Step == whole && (rest == 0 || dropsRest && whole > 0) {
		return runstate.EpochPosition{Epoch: c.Epoch + 1}
	}
	return runstate.EpochPosition{Epoch: c.Epoch, Position: c.Step * c.Global}
}

// dropsShortStep reports whether Config.DropLast omits the rows after the last multiple of a cursor's
// global batch. It doesn't if padding makes a whole step of them.
func (p *Pipeline) dropsShortStep(c sampler.Cursor, length int) bool {
	world := max(1, p.cfg.World)
	rest := length % c.Global
	filled := c.Tail == sampler.Pad && rest%world > 0 && rest+world-rest%world >= c.Global
	return p.cfg.DropLast && !filled
}
