package engine

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/intmath"
	"github.com/shardfeed/shardfeed/internal/engine/bookmark"
	"github.com/shardfeed/shardfeed/internal/engine/endless"
	"github.com/shardfeed/shardfeed/internal/engine/runstate"
	"github.com/shardfeed/shardfeed/internal/engine/streamstate"
	"github.com/shardfeed/shardfeed/internal/engine/tally"
	"github.com/shardfeed/shardfeed/sampler"
)

// This file computes how much a run with streams has consumed, from its cursor (saved state) alone. A stream is read
// in lanes, which are parallel sequences of files. Each rank saves two things in cursor.Bookmarks: a bookmark (file
// position) for each of its lanes, and the counts of the rows and tokens that it has delivered.

// savedStreamRun holds the checkpoint data needed to compute how much of a streaming dataset a training run has
// consumed.
type savedStreamRun struct {
	streamstate.State                   // the sources, indexed by ID, and the history of their weights
	batchPos          tally.Position    // the saved position, in batches
	optimizerPos      optimizerPosition // the same position, in optimizer steps
	counts            tally.RunCounts   // the row and token counts of each rank in the checkpoint
	order             *endless.Rank     // the global sampling order
}

// parseStreamRun parses a checkpoint cursor that was saved for a streaming dataset. It does not access the dataset's
// files.
func parseStreamRun(c sampler.Cursor) (r savedStreamRun, err error) {
	if r.optimizerPos, err = toOptimizerPosition(c); err != nil {
		return r, err
	}
	if r.State, err = streamstate.Parse(r.optimizerPos.cursor.Order); err != nil {
		return r, err
	}
	// Rebuild the sampling order from the saved state and the global batch size alone.
	order, err := streamstate.Run{State: r.State}.Order(streamstate.RunConfig{Data: runstate.Data{Global: c.Global}})
	if err != nil {
		return r, err
	}
	const rank, world = 0, 1 // a sole rank sees the rows of all ranks
	r.order = order.Deal(c.Seed, rank, world, sampler.Uneven)
	r.batchPos = tally.Position{Epoch: c.Epoch, Step: c.Step}
	r.counts, err = tally.Parse(c.Bookmarks, len(r.Sources))
	return r, err
}

// rowsSampledBefore returns the number of rows sampled from each source before pos, which is rounded up to a whole
// optimizer step.
func (r savedStreamRun) rowsSampledBefore(pos tally.Position) []int {
	batchesPerOptimizerStep := r.optimizerPos.accumulation.Batches
	return r.order.Taken(pos.Epoch, intmath.CeilDiv(pos.Step, batchesPerOptimizerStep))
}

// containsOnlyRank reports whether the checkpoint contains data from a single process, with the given rank and world
// size.
func (r savedStreamRun) containsOnlyRank(rank, worldSize int) bool {
	if len(r.counts) != 1 {
		return false
	}
	return r.counts[0].Rank == rank && r.counts[0].World == worldSize
}

// checkRanks returns an error unless the checkpoint contains exactly one set of row counts per rank. It also accepts
// checkpoints that contain no counts.
func (r savedStreamRun) checkRanks() error {
	if len(r.counts) == 0 {
		return nil
	}
	if err := r.counts.CheckConsistent(); err != nil {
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

// consumption reports how much of each source has been consumed, indexed by source ID. bookmarks contains the file
// positions saved in the checkpoint.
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
			summary := bookmark.Summarize(bookmarks.ForSource(id), source.LaneCountHistory(), rowsByLane[id])
			c.Passes = summary.Passes
			c.LeftOut = summary.Skipped
			c.TooLong = summary.TooLong
			c.Changed = slices.Contains(bookmarks.Changed, id)
		} else {
			c.Passes = completePasses(c.Rows, source.Rows())
		}
		all[id] = c
	}
	return all
}

// totalCounts returns each source's row and token counts, summed over all ranks. As a side effect, it advances any
// outdated counts in r to the checkpoint's position. If no counts were saved, it derives the row counts from that
// position, and the token counts are unknown.
func (r savedStreamRun) totalCounts() tally.Counts {
	if len(r.counts) == 0 {
		return tally.FromRowTotals(r.rowsSampledBefore(r.batchPos))
	}
	r.counts.CatchUp(r.batchPos, r.rowsSampledBefore)
	const rank, world = 0, 1 // the share of a sole rank is the sum over all saved ranks
	return r.counts.ShareOf(rank, world)
}

// toConsumption converts one dataset's saved row, token and padding counts to the public Consumption type. Counts
// that cannot be determined are -1, and the other fields are left unset.
func (r savedStreamRun) toConsumption(count tally.Count) Consumption {
	if isComplete := !count.Incomplete; isComplete { // the usual case: every batch was counted
		return Consumption{Rows: count.Rows, Tokens: count.Tokens, Padding: count.Padding}
	}
	// Fall back to count.All, the row count that follows from the position. It is exact only between optimizer steps.
	batchesSinceOptimizerStep := r.optimizerPos.extraBatches
	if batchesSinceOptimizerStep > 0 {
		return Consumption{Rows: unknown, Tokens: unknown, Padding: unknown}
	}
	return Consumption{Rows: count.All, Tokens: unknown, Padding: unknown}
}

// completePasses returns the number of complete passes over a dataset after reading rowsRead rows. It returns unknown
// (-1) if rowsRead is unknown or datasetRows is not positive.
func completePasses(rowsRead, datasetRows int) int {
	if datasetRows <= 0 || rowsRead == unknown {
		return unknown
	}
	return rowsRead / datasetRows
}
