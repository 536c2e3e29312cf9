package engine

import (
	"github.com/shardfeed/shardfeed/internal/engine/tally"
	"github.com/shardfeed/shardfeed/internal/rows/fingerprint"
	"github.com/shardfeed/shardfeed/sampler"
)

// This file restores a counter, which counts the delivered rows and tokens of a pipeline with streams, from the
// counts in a saved cursor. A failed Pipeline.Resume must change nothing, so there are two steps: prepareResume
// reads the counts and may fail, and commit applies them.
//
// Saved counts are "stale" if they are older than the cursor's position. For example, a cursor at step 12 may have
// the counts as of step 10. Steps 10 and 11 are then a backlog. The counter can count them after the resume if the
// cursor is this rank's own, and the plan still has the same steps.

// restoredCounts holds row and token counts that were read from a checkpoint but have not been applied yet.
type restoredCounts struct {
	counter *consumptionCounter // the counter to use after the resume
	plan    *samplingPlan       // the sampling plan to use after the resume
	counts  tally.Counts        // this rank's share of the saved counts; nil if they are unknown
	asOf    tally.Position      // the position at which the counts were taken
	backlog *stepRange          // the steps since asOf that still have to be counted, or nil
}

// prepareResume reads the row and token counts from the saved cursor, for a run that will resume at position start in
// newPlan. The counts take effect only when commit is called on the result.
func (c *consumptionCounter) prepareResume(saved sampler.Cursor, newPlan *samplingPlan, start sampler.Cursor) (restoredCounts, error) {
	nextCounter := c.forPlan(newPlan)
	resumeAt := nextCounter.history.Position(start.Epoch, start.Step)
	r := restoredCounts{counter: nextCounter, plan: newPlan, asOf: resumeAt}
	if isNewRun := saved == (sampler.Cursor{}); isNewRun {
		r.counts = tally.Counts{} // not nil: the counts are known to be zero
		return r, nil
	}
	run, err := parseStreamRun(saved)
	if err != nil {
		return restoredCounts{}, err
	}
	if len(run.counts) == 0 { // the cursor has no counts
		return r, nil // r.counts stays nil, which means unknown
	}
	rank, world := c.data.cfg.Rank, max(1, c.data.cfg.World)
	staleSince := run.counts[0].Since // nil unless the counts are stale
	canCountBacklog := staleSince != nil && run.containsOnlyRank(rank, world) && newPlan.matchesCursor(saved)
	if canCountBacklog {
		r.asOf = nextCounter.history.Position(staleSince.Epoch, staleSince.Step)
		r.backlog = &stepRange{start: r.asOf, end: resumeAt}
	} else {
		// Either the counts are up to date, and CatchUp does nothing, or the backlog can't be counted step by step.
		// In the second case, it adds the backlog's rows to the run's totals, and marks the per-rank counts as
		// incomplete.
		run.counts.CatchUp(run.batchPos, run.rowsSampledBefore)
	}
	r.counts = run.counts.ShareOf(rank, world)
	return r, nil
}

// forPlan returns the counter to use after switching to sampling plan p: c itself if the steps are unchanged, and a
// new counter otherwise. Reusing c preserves the counts of batches that were already prefetched and will not be read
// again.
func (c *consumptionCounter) forPlan(p *samplingPlan) *consumptionCounter {
	if p.matchesCursor(c.steps.plan.CursorAt(0, 0)) {
		return c
	}
	return newConsumptionCounter(c.data, p)
}

// matchesCursor reports whether p uses the same sampling order and global batch size as the saved cursor.
func (p *samplingPlan) matchesCursor(saved sampler.Cursor) bool {
	own := p.CursorAt(0, 0)
	return fingerprint.Trim(saved.Order) == fingerprint.Trim(own.Order) && saved.Global == own.Global
}

// commit applies the row and token counts that were read from the checkpoint, and returns the updated counter.
func (r restoredCounts) commit() *consumptionCounter {
	r.counter.history.Resume(r.asOf, r.counts)
	r.counter.backlog.Store(r.backlog)
	r.counter.steps.loaderPlan.Store(r.plan) // a kept counter must get its recent steps from the new plan
	return r.counter
}
