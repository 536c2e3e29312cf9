package engine

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/internal/engine/runstate"
	"github.com/shardfeed/shardfeed/internal/engine/streamstate"
	"github.com/shardfeed/shardfeed/internal/rows/fingerprint"
	"github.com/shardfeed/shardfeed/internal/rows/ordering"
	"github.com/shardfeed/shardfeed/sampler"
)

// Consumption mirrors pipeline.Consumption, which documents the fields that both have.
type Consumption struct {
	Name   string
	Rows   int
	Passes int

	Packed          bool
	Tokens, Padding int

	Changed bool
	LeftOut int
	TooLong int
}

// unknown marks a count that cannot be determined from the cursors.
const unknown = runstate.Unknown

// Consumed implements pipeline.Consumed.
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
	// c counts batches. With gradient accumulation, several batches on each rank make up one optimizer step.
	at, err := toOptimizerPosition(c)
	if err != nil {
		return nil, err
	}
	if hasStreams := streamstate.IsStreamOrder(at.cursor.Order); hasStreams {
		return consumedWithStreams(c) // this does its own conversion to optimizer steps
	}
	return consumedWithoutStreams(at.cursor, at.rowsInCurrentStep())
}

// hasValidPosition reports whether c's epoch, step and global batch size are in range, and c.Step*c.Global does not
// overflow.
func hasValidPosition(c sampler.Cursor) bool {
	if c.Epoch < 0 || c.Step < 0 {
		return false
	}
	return c.Global >= 1 && c.Step <= math.MaxInt/c.Global
}

// rowsInCurrentStep returns the number of rows that all ranks have consumed since the last completed optimizer step.
// It returns unknown (-1) if p is in the middle of a step whose batches differ in size.
func (p optimizerPosition) rowsInCurrentStep() int {
	rowsPerStep, batchesPerRank := p.cursor.Global, p.accumulation.Batches // both for one optimizer step
	isMidStep := p.extraBatches > 0
	if isMidStep && rowsPerStep%(batchesPerRank*p.accumulation.Ranks) != 0 {
		return unknown
	}
	rowsPerBatch := rowsPerStep / batchesPerRank // on all ranks together
	return rowsPerBatch * p.extraBatches
}

// consumedWithoutStreams reports how much of each source has been consumed as of cursor c, for a dataset that
// contains no Stream. c.Step counts completed optimizer steps, and extraRows is the number of rows consumed since
// then, or -1 if unknown.
func consumedWithoutStreams(c sampler.Cursor, extraRows int) ([]Consumption, error) {
	if err := runstate.CheckVersion(c.Order); err != nil {
		return nil, err
	}
	saved, err := runstate.Parse(c.Order)
	if isUnsupportedOrder := errors.Is(err, runstate.ErrUnknownOrder); isUnsupportedOrder {
		return nil, fmt.Errorf("pipeline: cannot compute the number of consumed rows for a custom sampler or a "+
			"concatenation of weighted datasets (sampling order %.80q); count the rows in the training loop instead",
			c.Order)
	}
	if err != nil {
		return nil, err
	}
	position := runstate.EpochPosition{Epoch: c.Epoch, Position: c.Step * c.Global}
	consumed, err := saved.Consumed(c.Seed, c.Global, position, extraRows)
	if err != nil {
		return nil, fmt.Errorf("sampler: the saved state is corrupt: %w", err)
	}
	all := make([]Consumption, len(consumed))
	for i, each := range consumed {
		source := saved.Sources[each.ID]
		all[i] = Consumption{Name: source.Name, Rows: each.Rows, Passes: each.Passes, TooLong: source.NumDroppedDocuments()}
	}
	return all, nil
}

// consumedWithStreams reports how much of each source has been consumed as of cursor c, for a dataset that contains a
// Stream.
func consumedWithStreams(c sampler.Cursor) ([]Consumption, error) {
	run, err := parseStreamRun(c)
	if err != nil {
		return nil, err
	}
	marks, err := run.ParseBookmarks(c.Bookmarks) // the saved file positions of the streams
	if err != nil {
		return nil, err
	}
	if err := run.checkRanks(); err != nil {
		return nil, err
	}
	return moveSourcesToFront(run.consumption(marks), run.MixtureIDs), nil
}

// moveSourcesToFront returns a reordered copy of sources in which the entries at the indices ids come first, in the
// order given.
func moveSourcesToFront(sources []Consumption, ids []int) (sorted []Consumption) {
	for _, id := range ids {
		sorted = append(sorted, sources[id])
	}
	for id, source := range sources {
		if !slices.Contains(ids, id) {
			sorted = append(sorted, source)
		}
	}
	return sorted
}

// JoinCursors implements pipeline.JoinCursors.
func JoinCursors(cursors ...sampler.Cursor) (sampler.Cursor, error) {
	if len(cursors) == 0 {
		return sampler.Cursor{}, errors.New("pipeline: no saved states were provided; pass one per rank")
	}
	var bookmarks []string
	joined := cursors[0]
	for i, c := range cursors {
		bookmarks = append(bookmarks, c.Bookmarks)
		c.Bookmarks = joined.Bookmarks                                   // each rank has its own bookmarks, so exclude them from the comparison
		if fingerprint.Trim(c.Order) == fingerprint.Trim(joined.Order) { // ranks may read different copies of the files
			c.Order = joined.Order
		}
		if c != joined {
			return sampler.Cursor{}, fmt.Errorf("pipeline: saved state %d (epoch %d, "+
				"step %d) is from a different step or run than saved state 0 (epoch %d, step %d); "+
				"pass the states of all ranks from the same checkpoint", i, c.Epoch, c.Step, joined.Epoch, joined.Step)
		}
	}
	joined.Bookmarks = ordering.JoinBookmarks(bookmarks...)
	return joined, nil
}
