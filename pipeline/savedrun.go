package pipeline

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/intmath"
	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
	"github.com/shardfeed/shardfeed/pipeline/internal/runstate"
	"github.com/shardfeed/shardfeed/pipeline/internal/streamstate"
	"github.com/shardfeed/shardfeed/pipeline/internal/tally"
	"github.com/shardfeed/shardfeed/sampler"
)

// This file computes how much a run with streams has consumed, from its cursor (saved state) alone. A stream is read
// in lanes, which are parallel sequences of files. Each rank saves two things in cursor.Bookmarks: a bookmark (file
// position) for each of its lanes, and the counts of the rows and tokens that it has delivered.

// savedStreamRun is the parsed cursor of a run with streams.
type savedStreamRun struct {
	streamstate.State                      // the sources, indexed by ID, and the history of their weights
	batchPos          tally.Position       // the saved position, in batches
	optimizerPos      optimizerPosition    // the same position, in optimizer steps
	counts            tally.RunCounts      // the counts of each rank whose cursor is included
	order             *sampler.EndlessRank // the sampling order of all ranks together
}

// parseStreamRun parses the cursor of a run with streams. It opens no data.
func parseStreamRun(c sampler.Cursor) (r savedStreamRun, err error) {
	if r.optimizerPos, err = toOptimizerPosition(c); err != nil {
		return r, err
	}
	if r.State, err = streamstate.Parse(r.optimizerPos.cursor.Order); err != nil {
		return r, err
	}
	// Rebuild the sampling order from the saved state and the global batch size alone.
	order, err := streamstate.Run{State: r.State}.Order(streamstate.Data{Data: runstate.Data{Global: c.Global}})
	if err != nil {
		return r, err
	}
	const rank, world = 0, 1 // a sole rank sees the rows of all ranks
	r.order = order.Deal(c.Seed, rank, world, sampler.Uneven)
	r.batchPos = tally.Position{Epoch: c.Epoch, Step: c.Step}
	r.counts, err = tally.Parse(c.Bookmarks, len(r.Sources))
	return r, err
}

// rowsSampledBefore returns the number of rows drawn from each source before a position. An optimizer step that has begun counts
// in full.
func (r savedStreamRun) rowsSampledBefore(pos tally.Position) []int {
	batchesPerOptimizerStep := r.optimizerPos.accumulation.Batches
	return r.order.Taken(pos.Epoch, intmath.CeilDiv(pos.Step, batchesPerOptimizerStep))
}

// containsOnlyRank reports whether the cursor has the counts of the given rank, and of no other.
func (r savedStreamRun) containsOnlyRank(rank, worldSize int) bool {
	if len(r.counts) != 1 {
		return false
	}
	return r.counts[0].Rank == rank && r.counts[0].World == worldSize
}

// checkRanks verifies that there is exactly one set of counts per rank. Cursors from earlier releases have no counts,
// which is also valid.
func (r savedStreamRun) checkRanks() error {
	if len(r.counts) == 0 {
		return nil
	}
	if err := r.counts.Conflict(); err != nil {
		return fmt.Errorf("pipeline: the saved states are from different runs or checkpoints: %w; "+
			"pass the states of all ranks from the same checkpoint", err)
	}
	if missing := r.counts.MissingRanks(); missing != nil {
		return fmt.Errorf("pipeline: the run has %d ranks, "+
			"but the saved state is missing for %d of them (starting with rank %d); pass the states of all ranks",
			r.counts[0].World, len(missing), missing[0])
	}
	return nil
}

// consumption returns the consumption of each source, by ID. marks has the bookmarks of the cursor.
func (r savedStreamRun) consumption(bookmarks streamstate.Bookmarks) []Consumption {
	counts := r.totalCounts()
	completedOptimizerSteps := r.optimizerPos.cursor.Step // r.order counts optimizer steps, not batches
	rowsByLane := r.order.Passed(r.optimizerPos.cursor.Epoch, completedOptimizerSteps)
	all := make([]Consumption, len(counts))
	for id, source := range r.Sources {
		c := r.toConsumption(counts[id])
		c.Name = source.Name
		c.Packed = source.PackedLength() > 0
		if !c.Packed {
			c.Tokens, c.Padding = 0, 0
		}
		if isStream := source.Lanes > 0; isStream {
			summary := bookmark.Summarize(bookmarks.Of(id), source.AllLanes(), rowsByLane[id])
			c.Passes = summary.Passes
			c.LeftOut = summary.LeftOut
			c.TooLong = summary.TooLong
			c.Changed = slices.Contains(bookmarks.Changed, id)
		} else {
			c.Passes = completePasses(c.Rows, source.Rows())
		}
		all[id] = c
	}
	return all
}

// totalCounts returns the counts of each source, summed over the ranks. It first updates any counts in r that are
// older than the saved position. If no counts were saved, only the rows are known, which follow from the position.
func (r savedStreamRun) totalCounts() tally.Counts {
	if len(r.counts) == 0 {
		return tally.Unrecorded(r.rowsSampledBefore(r.batchPos))
	}
	r.counts.CatchUp(r.batchPos, r.rowsSampledBefore)
	const rank, world = 0, 1 // the share of a sole rank is the sum over all saved ranks
	return r.counts.ShareOf(rank, world)
}

// toConsumption returns a Consumption with only the Rows, Tokens and Padding of a source.
func (r savedStreamRun) toConsumption(count tally.Count) Consumption {
	if isComplete := !count.Lost; isComplete { // the usual case: every batch was counted
		return Consumption{Rows: count.Rows, Tokens: count.Tokens, Padding: count.Padding}
	}
	// Fall back to count.All, the row count that follows from the position. It is exact only between optimizer steps.
	batchesSinceOptimizerStep := r.optimizerPos.extraBatches
	if batchesSinceOptimizerStep > 0 {
		return Consumption{Rows: unknown, Tokens: unknown, Padding: unknown}
	}
	return Consumption{Rows: count.All, Tokens: unknown, Padding: unknown}
}

// completePasses returns how often a dataset of the given length has been read in full, or unknown.
func completePasses(rowsRead, datasetRows int) int {
	if datasetRows <= 0 || rowsRead == unknown {
		return unknown
	}
	return rowsRead / datasetRows
}
