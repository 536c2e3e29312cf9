package pipeline

import (
	"context"
	"iter"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/rows/accumulation"
	"github.com/shardfeed/shardfeed/pipeline/internal/runstate"
	"github.com/shardfeed/shardfeed/pipeline/internal/streamstate"
	"github.com/shardfeed/shardfeed/pipeline/internal/tally"
	"github.com/shardfeed/shardfeed/sampler"
)

// counter counts the rows and tokens that a pipeline with streams delivers, for [Consumed]. Package
// tally explains the method. A pipeline without streams has a nil counter.
//
// A step is "recorded" when it is prefetched, and "delivered" when the training loop receives it. A prefetched step
// is not read again after a Resume that leaves the steps unchanged, so the pipeline must then keep its counter.
type counter struct {
	*tally.History // stores the counts, and provides Steps, Position, Record, Deliver and Resume
	data           *openData

	plan *plan // the plan that the counter was created for

	// The counter looks up a step's samples in the cache of the plan that the loader reads, or else computes them.
	inUse  atomic.Pointer[plan]       // the loader's plan; after Resume, it may be a new object with the same steps
	latest atomic.Pointer[epochSteps] // computes steps, for the epoch that was last requested

	uncounted  atomic.Pointer[stepRange] // after Resume, the past steps that the saved counts omit, or nil
	recounting sync.Mutex                // held while those steps are counted again
}

// stepRange is the steps from start up to, but not including, end.
type stepRange struct{ start, end tally.Position }

// newCounter returns a counter for the steps of plan p.
func newCounter(data *openData, p *plan) *counter {
	const pythonSteps = 256 // steps that Python's workers may hold
	batchesPerStep := max(1, p.splitter.Batches)
	// taken returns the number of rows drawn from each source before a position.
	taken := func(at tally.Position) []int {
		optimizerStep := divideUp(at.Step, batchesPerStep) // a step that has begun counts in full
		return p.stream.rank.Taken(at.Epoch, optimizerStep)
	}
	history := tally.New(tally.Plan{
		Steps:        p.steps,
		Accumulation: batchesPerStep,
		Taken:        taken,
		Ahead:        2*data.cfg.Prefetch + pythonSteps, // the most steps that are read but not yet delivered
	})
	c := &counter{History: history, data: data, plan: p}
	c.inUse.Store(p)
	return c
}

// count records a step that is being read. It ignores a step that isn't the plan's, such as one with
// replaced samples. c may be nil.
//
// For packed data, count is called from batchReader.await, because token counts are known only after the stream
// has produced the rows. Otherwise it is called from batchReader.resolve, which also sees the steps that
// Python's workers read.
func (c *counter) count(ctx context.Context, step batch.Step) error {
	if c == nil {
		return nil
	}
	validEpoch := c.data.hasEpoch(step.Epoch)
	validIndex := step.Index >= 0 && step.Index < c.Steps
	if !validEpoch || !validIndex {
		return nil
	}
	if err := c.recount(ctx); err != nil {
		return err
	}
	planned := c.step(tally.Position{Epoch: step.Epoch, Step: step.Index})
	if !slices.Equal(planned.Samples, step.Samples) {
		return nil
	}
	return c.record(ctx, planned)
}

// epochSteps caches plan.Indexed for one epoch, so that the batches of an optimizer step compute it once.
type epochSteps struct {
	epoch int
	at    func(index int) batch.Step
}

// step returns the plan's step at a position. The caller must not change it.
func (c *counter) step(at tally.Position) batch.Step {
	cached := c.inUse.Load().recent.cell(at.Step).Load() // the cell may contain a different step
	if cached != nil && cached.Epoch == at.Epoch && cached.Index == at.Step {
		return *cached
	}
	steps := c.latest.Load()
	if steps == nil || steps.epoch != at.Epoch {
		steps = &epochSteps{epoch: at.Epoch}
		_, steps.at = c.plan.Indexed(at.Epoch)
		c.latest.Store(steps)
	}
	return steps.at(at.Step)
}

// recount brings the counts up to date after a resume. Saved counts can lag behind the saved position (see
// tally.RankCounts.Since), so the steps in between are counted again. This is cheap, because the streams have to
// regenerate those rows anyway.
func (c *counter) recount(ctx context.Context) error {
	if c.uncounted.Load() == nil {
		return nil
	}
	c.recounting.Lock()
	defer c.recounting.Unlock()
	uncounted := c.uncounted.Load()
	if uncounted == nil {
		return nil
	}
	for at := uncounted.start; at.Before(uncounted.end); at = c.After(at) {
		if err := c.record(ctx, c.step(at)); err != nil {
			return err
		}
	}
	c.uncounted.CompareAndSwap(uncounted, nil)
	return nil
}

// record adds the counts of a planned step to the history. For packed data, it first waits for the rows.
func (c *counter) record(ctx context.Context, step batch.Step) error {
	const unknownSample = -1 // the plan cannot compute the samples of steps before the run's last change
	if slices.Contains(step.Samples, unknownSample) {
		return nil
	}
	if c.data.set.Packed() {
		if err := c.data.reader.Await(ctx, step.Samples); err != nil {
			return err
		}
	}
	share, err := c.countsOf(ctx, step)
	if err == nil {
		c.Record(tally.Position{Epoch: step.Epoch, Step: step.Index}, share)
	}
	return err
}

// countsOf returns the rows, tokens and padding that a step has from each source.
func (c *counter) countsOf(ctx context.Context, step batch.Step) (tally.Counts, error) {
	run := c.plan.stream
	share := make(tally.Counts, len(run.Sources))
	// With a single unpacked source, there is no need to look at the samples.
	if len(run.Components) == 1 && !c.data.set.Packed() {
		share[run.Components[0].ID].Rows = step.Rows()
		return share, nil
	}
	for _, sample := range step.Samples[:step.Rows()] { // padding rows do not count
		component, tokens, padding, err := c.data.set.TokenCounts(ctx, sample)
		if err != nil {
			return nil, err
		}
		count := &share[run.Components[component].ID] // converts an index in the current mixture to a source ID
		count.Rows++
		count.Tokens += tokens
		count.Padding += padding
	}
	return share, nil
}

// countsAfter returns this rank's counts after a step, encoded for sampler.Cursor.Bookmarks.
func (c *counter) countsAfter(after batch.Step) string {
	own := tally.RankCounts{Rank: c.data.cfg.Rank, World: max(1, c.data.cfg.World)}
	own.Counts = c.At(c.Position(after.Epoch, after.Index+1))
	return own.String()
}

// delivering wraps batches, and marks each one as delivered when the training loop receives it. c may be nil.
func (c *counter) delivering(batches iter.Seq2[*batch.Batch, error]) iter.Seq2[*batch.Batch, error] {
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

// prepareResume reads the counts from a saved cursor without applying them. The run will continue with plan
// next, at the given epoch and step. After switching to that plan, the caller calls commit, which applies the
// counts and returns the counter to use from then on. c may be nil.
func (c *counter) prepareResume(saved sampler.Cursor, next *plan, epoch, step int) (commit func() *counter, err error) {
	if c == nil {
		return func() *counter { return nil }, nil
	}
	initialCursor := next.cursor(0, 0) // two plans have the same steps if their initial cursors are equal
	resumed := c
	if c.plan.cursor(0, 0) != initialCursor {
		resumed = newCounter(c.data, next)
	}
	counts, staleSince, err := resumed.savedCounts(saved, initialCursor)
	if err != nil {
		return nil, err
	}
	resumeAt := resumed.Position(epoch, step)
	countedUntil := resumeAt
	var uncounted *stepRange
	if staleSince != nil {
		countedUntil = resumed.Position(staleSince.Epoch, staleSince.Step)
		uncounted = &stepRange{start: countedUntil, end: resumeAt}
	}
	return func() *counter {
		resumed.Resume(countedUntil, counts)
		resumed.uncounted.Store(uncounted)
		resumed.inUse.Store(next)
		return resumed
	}, nil
}

// savedCounts returns this rank's share of the counts in saved. initialCursor is the initial cursor of the plan that
// continues the run.
//
// If the counts are older than the cursor, and this rank can count the missing steps again, staleSince is the
// position of the first missing step. Otherwise it is nil.
func (c *counter) savedCounts(saved, initialCursor sampler.Cursor) (counts tally.Counts, staleSince *tally.Position, err error) {
	if saved == (sampler.Cursor{}) { // a new run has consumed nothing
		return tally.Counts{}, nil, nil
	}
	run, err := readRun(saved)
	if err != nil {
		return nil, nil, err
	}
	if len(run.counts) == 0 { // an earlier release saved the cursor, so the counts are unknown
		return nil, nil, nil
	}
	rank := c.data.cfg.Rank
	world := max(1, c.data.cfg.World)
	first := run.counts[0]
	isStale := first.Since != nil
	savedByThisRank := len(run.counts) == 1 && first.Rank == rank && first.World == world
	sameSteps := saved.Order == initialCursor.Order && saved.Global == initialCursor.Global
	if isStale && savedByThisRank && sameSteps { // recount will add the missing steps
		return run.counts.ShareOf(rank, world), first.Since, nil
	}
	// Usually the counts are up to date, and CatchUp does nothing. For stale counts, it updates the row totals of the
	// whole run, and marks the per-rank counts as incomplete.
	run.counts.CatchUp(run.at, run.taken)
	return run.counts.ShareOf(rank, world), nil, nil
}

// savedRun is the parsed cursor of a run with streams.
type savedRun struct {
	streamstate.State
	rank   *sampler.EndlessRank // used only to compute row counts per source and lane
	at     tally.Position       // the saved position, in batches
	counts tally.RunCounts      // the counts of each rank whose cursor is included

	optimizer sampler.Cursor     // the saved position, in completed optimizer steps
	within    int                // the batches completed in the next optimizer step
	shape     accumulation.Shape // the gradient accumulation settings
}

// readRun parses the cursor of a run with streams. It opens no data.
func readRun(c sampler.Cursor) (r savedRun, err error) {
	if r.optimizer, r.within, r.shape, err = splitCursor(c); err != nil {
		return r, err
	}
	if r.State, err = streamstate.Parse(r.optimizer.Order); err != nil {
		return r, err
	}
	// Rebuild the sampling order from the saved state and the global batch size alone.
	order, err := streamstate.Run{State: r.State}.Order(streamstate.Data{Data: runstate.Data{Global: c.Global}})
	if err != nil {
		return r, err
	}
	r.rank = order.Deal(c.Seed, 0, 1, sampler.Uneven) // rank 0 of 1, which sees the rows of all ranks
	r.at = tally.Position{Epoch: c.Epoch, Step: c.Step}
	r.counts, err = tally.Parse(c.Bookmarks, len(r.Sources))
	return r, err
}

// taken returns the number of rows drawn from each source before a position: see tally.Plan.Taken.
func (r savedRun) taken(at tally.Position) []int {
	return r.rank.Taken(at.Epoch, divideUp(at.Step, r.shape.Batches))
}
