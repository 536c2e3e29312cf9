package pipeline

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
	"github.com/shardfeed/shardfeed/pipeline/internal/runstate"
	"github.com/shardfeed/shardfeed/pipeline/internal/streamstate"
	"github.com/shardfeed/shardfeed/pipeline/internal/tally"
	"github.com/shardfeed/shardfeed/sampler"
)

// Consumption reports how much of one source all ranks have consumed since the run began. A count is -1 if it
// cannot be determined from the cursors.
type Consumption struct {
	Name string // the name of the source, or "" if it has none
	// Rows is the number of rows delivered, or of packed rows if the source is packed. It excludes rows that pad
	// the last step of an epoch.
	Rows int
	// Passes is the number of complete passes over the source, which may differ from the number of epochs. For a
	// [Stream], it is the count of the slowest lane (see Streaming.Lanes).
	Passes int

	// Packed says that the source is a packed Stream. Only then are Tokens and Padding set.
	// Tokens doesn't include the padding.
	Packed          bool
	Tokens, Padding int

	// Changed says that the source is a Stream whose transform, packed length, files or lanes have changed.
	// LeftOut is the number of documents that these changes have left out, whole or in part.
	Changed bool
	LeftOut int
	// TooLong is the number of documents that Packing.TooLong has dropped. In a Stream, a document counts once
	// the first row of its shuffle window has been delivered. For other sources, it is the total for the whole
	// source, or 0 if the source is mixed with a Stream.
	TooLong int
}

// unknown marks a count that cannot be determined from the cursors.
const unknown = -1

// Consumed reports how much of each source a run has consumed, without opening any data. Pass the cursors that
// all ranks saved after the same step, or the result of [JoinCursors].
//
// The result includes removed sources. Named sources are listed in the order in which they were added. Unnamed
// sources are listed in the order of the current mixture, as in batch.Batch.Sources, followed by the removed
// ones.
//
// Without a [Stream], one cursor is enough. It records only a position, so all rows before that position count,
// including skipped and dropped ones.
//
// With a Stream, skipped steps do not count. Tokens is unknown if the run was started by a release that did not
// count tokens, or was ever resumed without the cursors of all ranks.
func Consumed(cursors ...sampler.Cursor) ([]Consumption, error) {
	c, err := JoinCursors(cursors...)
	switch {
	case err != nil:
		return nil, err
	case c == sampler.Cursor{}:
		return nil, errors.New("pipeline: the cursor is empty; pass a cursor returned by Pipeline.Cursor")
	case !hasValidPosition(c):
		return nil, fmt.Errorf("sampler: the saved state is corrupt: invalid position (epoch %d, step %d, "+
			"global batch size %d)", c.Epoch, c.Step, c.Global)
	}
	// With gradient accumulation, the position consists of whole optimizer steps and some extra batches. Each
	// optimizer step has shape.Batches batches on each of shape.Ranks ranks.
	atOptimizerStep, extraBatches, shape, err := splitCursor(c)
	switch {
	case err != nil:
		return nil, err
	case streamstate.Describes(atOptimizerStep.Order): // the run has streams
		return consumedWithStreams(c)
	case extraBatches > 0 && c.Global%(shape.Batches*shape.Ranks) != 0: // the batches differ in size
		return consumedWithoutStreams(atOptimizerStep, unknown)
	}
	// In the usual case, there are no extra batches, or they all have the same size.
	rowsPerBatch := c.Global / shape.Batches // on all ranks together
	return consumedWithoutStreams(atOptimizerStep, rowsPerBatch*extraBatches)
}

// hasValidPosition reports whether the numbers in c are in range, and Step*Global does not overflow.
func hasValidPosition(c sampler.Cursor) bool {
	if c.Epoch < 0 || c.Step < 0 {
		return false
	}
	return c.Global >= 1 && c.Step <= math.MaxInt/c.Global
}

// consumedWithoutStreams implements Consumed for a run without streams. c counts completed optimizer steps, and
// extraRows is the number of rows already delivered from the next optimizer step, or unknown.
func consumedWithoutStreams(c sampler.Cursor, extraRows int) ([]Consumption, error) {
	if err := runstate.CheckVersion(c.Order); err != nil {
		return nil, err
	}
	saved, err := runstate.Parse(c.Order)
	if errors.Is(err, runstate.ErrUnknown) {
		return nil, fmt.Errorf("pipeline: cannot compute the number of consumed rows for a custom sampler or a "+
			"concatenation of weighted datasets (sampling order %.80q); count the rows in the training loop instead",
			c.Order)
	}
	if err != nil {
		return nil, err
	}
	position := runstate.EpochPosition{Epoch: c.Epoch, Position: c.Step * c.Global}
	reads, err := saved.Read(c.Seed, c.Global, position, extraRows) // how much each source has been read up to there
	if err != nil {
		return nil, fmt.Errorf("sampler: the saved state is corrupt: %w", err)
	}
	all := make([]Consumption, len(reads))
	for id, read := range reads {
		all[id] = Consumption{Name: saved.Sources[id].Name, Rows: read.Rows, Passes: read.Passes, TooLong: saved.Sources[id].TooLong()}
	}
	return all, nil
}

// consumedWithStreams is Consumed for a run with streams.
func consumedWithStreams(c sampler.Cursor) ([]Consumption, error) {
	run, err := readRun(c) // a savedRun, which has the sources, the position, and the counts that each rank saved
	if err != nil {
		return nil, err
	}
	marks, err := run.Bookmarks(c.Bookmarks) // the saved file positions of the streams' lanes
	if err != nil {
		return nil, err
	}
	if err := run.checkRanks(); err != nil {
		return nil, err
	}
	all := run.rows() // by source ID; the loop below fills in the remaining fields
	rowsByLane := run.rank.Passed(run.optimizer.Epoch, run.optimizer.Step)
	for id, source := range run.Sources {
		all[id].Name = source.Name
		if source.Lanes > 0 { // the source is a stream
			summary := bookmark.Summarize(marks.Of(id), source.AllLanes(), rowsByLane[id])
			all[id].Passes = summary.Passes
			all[id].LeftOut = summary.LeftOut
			all[id].TooLong = summary.TooLong
			all[id].Changed = slices.Contains(marks.Changed, id)
		} else if rowsPerPass := source.Rows(); rowsPerPass > 0 && all[id].Rows != unknown {
			all[id].Passes = all[id].Rows / rowsPerPass
		} else {
			all[id].Passes = unknown
		}
		all[id].Packed = source.PackedLength() > 0
		if !all[id].Packed {
			all[id].Tokens, all[id].Padding = 0, 0
		}
	}
	return presentFirst(all, run.Mixed), nil // Mixed lists the sources of the current mixture
}

// presentFirst reorders all, which is indexed by source ID, so that the IDs in present come first.
func presentFirst(all []Consumption, present []int) (sorted []Consumption) {
	for _, id := range present {
		sorted = append(sorted, all[id])
	}
	for id, source := range all {
		if !slices.Contains(present, id) {
			sorted = append(sorted, source)
		}
	}
	return sorted
}

// checkRanks verifies that there is exactly one set of counts per rank. A run without any counts is also valid.
func (r savedRun) checkRanks() error {
	if len(r.counts) == 0 {
		return nil
	}
	if err := r.counts.Conflict(); err != nil {
		return fmt.Errorf("pipeline: the saved states are from different runs: %w; "+
			"pass the states of all ranks from the same checkpoint", err)
	}
	if missing := r.counts.MissingRanks(); missing != nil {
		return fmt.Errorf("pipeline: the run has %d ranks, "+
			"but the saved state is missing for %d of them (starting with rank %d); pass the states of all ranks",
			r.counts[0].World, len(missing), missing[0])
	}
	return nil
}

// rows returns the rows, the tokens and the padding of each source.
//
// Normally, these are the sums of the counts that the ranks saved. If those are missing or incomplete, only the
// number of rows is known, because it can also be computed from the saved position.
func (r savedRun) rows() []Consumption {
	counts := tally.Unrecorded(r.taken(r.at)) // the fallback: the rows drawn before the saved position, r.at
	if len(r.counts) > 0 {
		r.counts.CatchUp(r.at, r.taken) // updates, in place, any counts that are older than the position
		const rank, world = 0, 1        // the share of a sole rank is the sum over all saved ranks
		counts = r.counts.ShareOf(rank, world)
	}
	betweenOptimizerSteps := r.within <= 0 // within counts the delivered batches of an unfinished optimizer step
	all := make([]Consumption, len(counts))
	for id, count := range counts {
		isComplete := !count.Lost
		switch {
		case isComplete:
			all[id] = Consumption{Rows: count.Rows, Tokens: count.Tokens, Padding: count.Padding}
		case betweenOptimizerSteps: // fall back to All, the row count that follows from the position
			all[id] = Consumption{Rows: count.All, Tokens: unknown, Padding: unknown}
		default: // All would include the undelivered rest of the optimizer step
			all[id] = Consumption{Rows: unknown, Tokens: unknown, Padding: unknown}
		}
	}
	return all
}
