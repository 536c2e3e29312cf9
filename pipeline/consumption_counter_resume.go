package pipeline

import (
	"github.com/shardfeed/shardfeed/pipeline/internal/tally"
	"github.com/shardfeed/shardfeed/sampler"
)

// This file restores a counter, which counts the delivered rows and tokens of a pipeline with streams, from the
// counts in a saved cursor. A failed Pipeline.Resume must change nothing, so there are two steps: prepareResume
// reads the counts and may fail, and commit applies them.
//
// Saved counts are "stale" if they are older than the cursor's position. For example, a cursor at step 12 may have
// the counts as of step 10. Steps 10 and 11 are then a backlog. The counter can count them after the resume if the
// cursor is this rank's own, and the plan still has the same steps.

// resumedCounts is the result of counter.prepareResume.
type resumedCounts struct {
	counter *counter       // the counter to use after the resume
	plan    *plan          // the plan with which the run continues
	counts  tally.Counts   // this rank's share of the saved counts; nil if they are unknown
	asOf    tally.Position // the position up to which counts is complete
	backlog *stepRange     // the steps from asOf to the resume position; nil if counts is up to date
}

// prepareResume reads the counts from a saved cursor. next is the plan with which the run continues, and at is the
// position in that plan.
func (c *counter) prepareResume(saved sampler.Cursor, next *plan, at sampler.Cursor) (resumedCounts, error) {
	nextCounter := c.counterFor(next)
	resumeAt := nextCounter.history.Position(at.Epoch, at.Step)
	r := resumedCounts{counter: nextCounter, plan: next, asOf: resumeAt}
	if isNewRun := saved == (sampler.Cursor{}); isNewRun {
		r.counts = tally.Counts{} // not nil: the counts are known to be zero
		return r, nil
	}
	run, err := parseStreamRun(saved)
	if err != nil {
		return resumedCounts{}, err
	}
	if len(run.counts) == 0 { // an earlier release saved the cursor
		return r, nil // r.counts stays nil, which means unknown
	}
	rank, world := c.data.cfg.Rank, max(1, c.data.cfg.World)
	staleSince := run.counts[0].Since // nil unless the counts are stale
	canCountBacklog := staleSince != nil && run.wasSavedOnlyBy(rank, world) && next.hasStepsOf(saved)
	if canCountBacklog {
		r.asOf = nextCounter.history.Position(staleSince.Epoch, staleSince.Step)
		r.backlog = &stepRange{start: r.asOf, end: resumeAt}
	} else {
		// Either the counts are up to date, and CatchUp does nothing, or the backlog can't be counted step by step.
		// In the second case, it adds the backlog's rows to the run's totals, and marks the per-rank counts as lost.
		run.counts.CatchUp(run.at, run.taken)
	}
	r.counts = run.counts.ShareOf(rank, world)
	return r, nil
}

// counterFor returns c if plan next has the same steps as c's plan, and otherwise a new counter. c must be kept in
// the first case, because it has recorded steps that were prefetched before the resume and will not be read again.
func (c *counter) counterFor(next *plan) *counter {
	if c.steps.plan.cursor(0, 0) == next.cursor(0, 0) { // equal initial cursors mean equal steps
		return c
	}
	return newCounter(c.data, next)
}

// hasStepsOf reports whether the plan has the same order and global batch size as the run that saved a cursor.
func (p *plan) hasStepsOf(saved sampler.Cursor) bool {
	own := p.cursor(0, 0)
	return saved.Order == own.Order && saved.Global == own.Global
}

// commit applies the counts, and returns the counter to use from now on.
func (r resumedCounts) commit() *counter {
	r.counter.history.Resume(r.asOf, r.counts)
	r.counter.backlog.Store(r.backlog)
	r.counter.steps.loaderPlan.Store(r.plan) // a kept counter must get its recent steps from the new plan
	return r.counter
}
