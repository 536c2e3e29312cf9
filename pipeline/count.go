package pipeline

import (
	"context"
	"iter"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/accumulation"
	"github.com/shardfeed/shardfeed/pipeline/internal/runstate"
	"github.com/shardfeed/shardfeed/pipeline/internal/streamstate"
	"github.com/shardfeed/shardfeed/pipeline/internal/tally"
	"github.com/shardfeed/shardfeed/sampler"
)

// counter counts what a pipeline with streams delivers, for [Consumed]. It outlasts a Resume that
// changes no step, since the steps that were read ahead aren't read again.
type counter struct {
	*tally.History
	plan   *plan
	inUse  atomic.Pointer[plan] // has the same steps, and is the one that the loader asks
	latest atomic.Pointer[epochSteps]

	uncounted  atomic.Pointer[[2]tally.Position] // from and to: steps that a process has delivered before it ended
	recounting sync.Mutex
}

func newCounter(of *plan, prefetch int) *counter {
	const inPython = 256 // steps that its workers may hold
	k := max(1, of.splitter.Batches)
	taken := func(at tally.Position) []int { return of.stream.rank.Taken(at.Epoch, divideUp(at.Step, k)) }
	ledger := tally.New(tally.Plan{Steps: of.steps, Accumulation: k, Taken: taken, Ahead: 2*prefetch + inPython})
	c := &counter{History: ledger, plan: of}
	c.inUse.Store(of)
	return c
}

// counter returns the pipeline's counter, or nil if it has no streams.
func (p *Pipeline) counter() *counter {
	if p.counting.Load() == nil && p.fresh.stream != nil {
		p.counting.CompareAndSwap(nil, newCounter(p.fresh, p.cfg.Prefetch))
	}
	return p.counting.Load()
}

// count records a step, unless it has other samples than the plan gives it. Packed rows must have been
// awaited, so the step is counted there. Other steps are counted once they are resolved, which also those
// are that only Python's workers read.
func (p *Pipeline) count(ctx context.Context, step batch.Step) error {
	c := p.counter()
	if c == nil || step.Epoch < 0 || step.Index < 0 || step.Index >= c.Steps || step.Epoch > 0 && p.Endless() {
		return nil
	}
	if err := p.recount(ctx, c); err != nil {
		return err
	}
	planned := c.step(tally.Position{Epoch: step.Epoch, Step: step.Index})
	if !slices.Equal(planned.Samples, step.Samples) {
		return nil
	}
	return p.record(ctx, c, planned)
}

// epochSteps gives the steps of an epoch. The batches of an optimizer step share its work.
type epochSteps struct {
	epoch int
	at    func(index int) batch.Step
}

// recentSteps has the steps that a plan has given last, so that counting them needn't plan them again.
type recentSteps [256]atomic.Pointer[batch.Step]

// keeping returns a function like at that keeps a copy of each step, since its caller may change it.
func (r *recentSteps) keeping(at func(index int) batch.Step) func(index int) batch.Step {
	return func(index int) batch.Step {
		step := at(index)
		kept := step
		kept.Samples = slices.Clone(step.Samples)
		r.cell(index).Store(&kept)
		return step
	}
}

func (r *recentSteps) cell(index int) *atomic.Pointer[batch.Step] {
	return &r[uint(index)%uint(len(r))]
}

// step returns the step that the plan has at a place. The caller must not change it.
func (c *counter) step(at tally.Position) batch.Step {
	if kept := c.inUse.Load().recent.cell(at.Step).Load(); kept != nil && kept.Epoch == at.Epoch && kept.Index == at.Step {
		return *kept
	}
	steps := c.latest.Load()
	if steps == nil || steps.epoch != at.Epoch {
		steps = &epochSteps{epoch: at.Epoch}
		_, steps.at = c.plan.Indexed(at.Epoch)
		c.latest.Store(steps)
	}
	return steps.at(at.Step)
}

// recount counts the steps whose counts have ended with a process. The lanes pass their rows anyway.
func (p *Pipeline) recount(ctx context.Context, c *counter) error {
	if c.uncounted.Load() == nil {
		return nil
	}
	c.recounting.Lock()
	defer c.recounting.Unlock()
	owed := c.uncounted.Load()
	if owed == nil {
		return nil
	}
	for at := owed[0]; at.Before(owed[1]); at = c.After(at) {
		if err := p.record(ctx, c, c.step(at)); err != nil {
			return err
		}
	}
	c.uncounted.CompareAndSwap(owed, nil)
	return nil
}

func (p *Pipeline) record(ctx context.Context, c *counter, step batch.Step) error {
	if slices.Contains(step.Samples, -1) { // it is before the last change of the run
		return nil
	}
	if p.set.Packed() {
		if err := p.reader.Await(ctx, step.Samples); err != nil {
			return err
		}
	}
	share, err := p.shareOf(ctx, c, step)
	if err == nil {
		c.Record(tally.Position{Epoch: step.Epoch, Step: step.Index}, share)
	}
	return err
}

// shareOf returns what a step has of each source.
func (p *Pipeline) shareOf(ctx context.Context, c *counter, step batch.Step) (tally.Counts, error) {
	run := c.plan.stream
	share := make(tally.Counts, len(run.Sources))
	if len(run.Parts) == 1 && !p.set.Packed() {
		share[run.Parts[0].ID].Rows = step.Rows()
		return share, nil
	}
	for _, sample := range step.Samples[:step.Rows()] {
		source, tokens, padding, err := p.set.TokenCounts(ctx, sample)
		if err != nil {
			return nil, err
		}
		count := &share[run.Parts[source].ID]
		count.Rows++
		count.Tokens += tokens
		count.Padding += padding
	}
	return share, nil
}

// withCounts returns the bookmarks of a cursor with the rank's counts after a step.
func (p *Pipeline) withCounts(c sampler.Cursor, after batch.Step) string {
	counter := p.counter()
	word := tally.RankCounts{Rank: p.cfg.Rank, World: max(1, p.cfg.World)}
	word.Counts = counter.At(counter.Position(after.Epoch, after.Index+1))
	return c.WithBookmarks(word.String()).Bookmarks
}

// resumeCounts returns a function that takes over the counts of a cursor, once the pipeline has adopted
// the plan that goes on from it with a step.
func (p *Pipeline) resumeCounts(saved sampler.Cursor, next *plan, epoch, step int) (adopt func(), err error) {
	if next.stream == nil {
		return func() {}, nil
	}
	c := p.counter()
	now := next.cursor(0, 0)
	if c.plan.cursor(0, 0) != now {
		c = newCounter(next, p.cfg.Prefetch)
	}
	at, world := c.Position(epoch, step), max(1, p.cfg.World)
	var counts tally.Counts
	var owed *[2]tally.Position
	if saved == (sampler.Cursor{}) {
		counts = tally.Counts{}
	} else if run, err := readRun(saved); err != nil {
		return nil, err
	} else if len(run.counts) > 0 {
		own := run.counts[0]
		isOwn := len(run.counts) == 1 && own.Rank == p.cfg.Rank && own.World == world
		if own.Since != nil && isOwn && saved.Order == now.Order && saved.Global == now.Global {
			owed = &[2]tally.Position{c.Position(own.Since.Epoch, own.Since.Step), at}
			at = owed[0]
		} else {
			run.counts.CatchUp(run.at, run.taken)
		}
		counts = run.counts.ShareOf(p.cfg.Rank, world)
	}
	return func() {
		c.Resume(at, counts)
		c.uncounted.Store(owed)
		c.inUse.Store(next)
		p.counting.Store(c)
	}, nil
}

// savedRun is what a cursor says of a run with streams.
type savedRun struct {
	streamstate.State
	rank   *sampler.EndlessRank // knows the rows of each source and lane, but no samples
	at     tally.Position
	counts tally.RunCounts

	optimizer sampler.Cursor // see splitCursor
	within    int
	shape     accumulation.Shape
}

func readRun(c sampler.Cursor) (r savedRun, err error) {
	if r.optimizer, r.within, r.shape, err = splitCursor(c); err != nil {
		return r, err
	}
	if r.State, err = streamstate.Parse(r.optimizer.Order); err != nil {
		return r, err
	}
	order, err := streamstate.Run{State: r.State}.Order(streamstate.Data{Data: runstate.Data{Global: c.Global}})
	if err != nil {
		return r, err
	}
	r.rank = order.Deal(c.Seed, 0, 1, sampler.Uneven)
	r.at = tally.Position{Epoch: c.Epoch, Step: c.Step}
	r.counts, err = tally.Parse(c.Bookmarks, len(r.Sources))
	return r, err
}

// taken is tally.Plan.Taken.
func (r savedRun) taken(at tally.Position) []int {
	return r.rank.Taken(at.Epoch, divideUp(at.Step, r.shape.Batches))
}

// delivering returns the batches, and tells the counter of each one that the loop gets.
func (p *Pipeline) delivering(batches iter.Seq2[*batch.Batch, error]) iter.Seq2[*batch.Batch, error] {
	c := p.counter()
	if c == nil {
		return batches
	}
	return func(yield func(*batch.Batch, error) bool) {
		for b, err := range batches {
			if err == nil {
				c.Deliver(c.Position(b.Epoch, b.Index))
			}
			if !yield(b, err) {
				return
			}
		}
	}
}

// Jump says that a loop goes on with the step next, although the last one that it got was after. [Consumed]
// then leaves out the steps between them, even if they were read ahead. Only a program with a loader of its
// own calls it: Epochs and Resume notice that themselves.
func (p *Pipeline) Jump(after, next batch.Step) {
	if c := p.counter(); c != nil {
		c.Jump(c.Position(after.Epoch, after.Index+1), c.Position(next.Epoch, next.Index))
	}
}
