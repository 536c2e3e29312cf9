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

// Consumption is what all ranks have delivered of one source since their run began. A number is -1 if
// the cursors can't tell it.
type Consumption struct {
	Name string // or "", if the source has none
	// Rows are packed ones if the source is packed. Rows that pad the last step of an epoch don't count.
	Rows int
	// Passes is the number of passes that the slowest lane of a [Stream] has completed. For other
	// data, it is how often all rows were delivered. It is not the number of epochs.
	Passes int

	// Packed says that the source is a packed Stream. Only then are Tokens and Padding set.
	// Tokens doesn't include the padding.
	Packed          bool
	Tokens, Padding int

	// Changed says that the source is a Stream whose transform, packed length, files or lanes have changed.
	// LeftOut is the number of documents that these changes have left out, whole or in part.
	Changed bool
	LeftOut int
	// TooLong is the number of documents that Packing.TooLong has left out. In a Stream, a document counts
	// once the first row of its window has come. For other data, it counts all, but is 0 beside a Stream.
	TooLong int
}

// unknown is a number that cursors can't tell.
const unknown = -1

// Consumed returns what a run has delivered of each source that it has had, in the order in which they
// were added. It takes the cursors that all ranks have saved after one step, or their [JoinCursors], and
// opens no data. Sources without names have the order of the present mixture, as in batch.Batch.Sources,
// and the removed ones follow.
//
// With a [Stream], skipped steps don't count. Tokens are unknown in a run that is older than their
// counts, or that was once resumed without the cursor of a rank. Without a Stream, one cursor is enough, but
// it has only a position: all rows before that count, also those that were skipped or dropped.
func Consumed(cursors ...sampler.Cursor) ([]Consumption, error) {
	c, err := JoinCursors(cursors...)
	switch {
	case err != nil:
		return nil, err
	case c == sampler.Cursor{}:
		return nil, errors.New("pipeline: the cursor is empty; pass a cursor returned by Pipeline.Cursor")
	case c.Global < 1 || c.Epoch < 0 || c.Step < 0 || c.Step > math.MaxInt/c.Global:
		return nil, fmt.Errorf("sampler: the saved state is corrupt: invalid position (epoch %d, step %d, "+
			"global batch size %d)", c.Epoch, c.Step, c.Global)
	}
	optimizer, within, shape, err := splitCursor(c)
	switch {
	case err != nil:
		return nil, err
	case streamstate.Describes(optimizer.Order):
		return consumedStreams(c)
	case within > 0 && c.Global%(shape.Batches*shape.Ranks) != 0: // the batches differ in size
		return consumedCounted(optimizer, unknown)
	}
	return consumedCounted(optimizer, c.Global/shape.Batches*within)
}

// consumedCounted is Consumed for a run without streams. c counts optimizer steps, and within is the
// number of rows that were delivered of the next one.
func consumedCounted(c sampler.Cursor, within int) ([]Consumption, error) {
	if err := runstate.CheckVersion(c.Order); err != nil {
		return nil, err
	}
	saved, err := runstate.Parse(c.Order)
	if errors.Is(err, runstate.ErrUnknown) {
		return nil, fmt.Errorf("pipeline: cannot compute the number of consumed rows for sampling order %.80q (custom "+
			"samplers and concatenations of weighted datasets are not supported); count the rows in the training loop instead",
			c.Order)
	}
	if err != nil {
		return nil, err
	}
	reads, err := saved.Read(c.Seed, c.Global, runstate.EpochPosition{Epoch: c.Epoch, Position: c.Step * c.Global}, within)
	if err != nil {
		return nil, fmt.Errorf("sampler: the saved state is corrupt: %w", err)
	}
	all := make([]Consumption, len(reads))
	for id, read := range reads {
		all[id] = Consumption{Name: saved.Sources[id].Name, Rows: read.Rows, Passes: read.Passes, TooLong: saved.Sources[id].TooLong()}
	}
	return all, nil
}

// consumedStreams is Consumed for a run with streams.
func consumedStreams(c sampler.Cursor) ([]Consumption, error) {
	run, err := readRun(c)
	if err != nil {
		return nil, err
	}
	marks, err := run.Bookmarks(c.Bookmarks)
	if err != nil {
		return nil, err
	}
	if err := run.checkRanks(); err != nil {
		return nil, err
	}
	all := run.rows()
	passed := run.rank.Passed(run.optimizer.Epoch, run.optimizer.Step)
	for id, source := range run.Sources {
		all[id].Name = source.Name
		if source.Lanes > 0 {
			summary := bookmark.Summarize(marks.Of(id), source.AllLanes(), passed[id])
			all[id].Passes, all[id].LeftOut, all[id].TooLong = summary.Passes, summary.LeftOut, summary.TooLong
			all[id].Changed = slices.Contains(marks.Changed, id)
		} else if rows := source.Rows(); rows > 0 && all[id].Rows != unknown {
			all[id].Passes = all[id].Rows / rows
		} else {
			all[id].Passes = unknown
		}
		all[id].Packed = source.PackedLength() > 0
		if !all[id].Packed {
			all[id].Tokens, all[id].Padding = 0, 0
		}
	}
	return presentFirst(all, run.Mixed), nil
}

// presentFirst returns the sources with some IDs in that order, followed by the others.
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

// checkRanks fails unless each rank has saved its counts exactly once, or none has any.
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
func (r savedRun) rows() []Consumption {
	counts := tally.Unrecorded(r.taken(r.at))
	if len(r.counts) > 0 {
		r.counts.CatchUp(r.at, r.taken)
		counts = r.counts.ShareOf(0, 1)
	}
	all := make([]Consumption, len(counts))
	for id, count := range counts {
		all[id] = Consumption{Rows: count.Rows, Tokens: count.Tokens, Padding: count.Padding}
		if count.Lost {
			all[id] = Consumption{Rows: count.All, Tokens: unknown, Padding: unknown}
		}
		if count.Lost && r.within > 0 { // All has the whole optimizer step
			all[id].Rows = unknown
		}
	}
	return all
}
