package pipeline

import (
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
	"github.com/shardfeed/shardfeed/pipeline/internal/stream"
	"github.com/shardfeed/shardfeed/pipeline/internal/streamstate"
	"github.com/shardfeed/shardfeed/pipeline/internal/tally"
	"github.com/shardfeed/shardfeed/sampler"
)

// streamPlan is the part of a plan that saves and restores the positions of streams. It connects the state
// of the run (package streamstate), the rank's steps (sampler.EndlessRank) and the readers (package stream).
//
// This file uses these terms:
//
//   - A component is one source of the current mixture.
//   - A lane is a sequence of a stream's files that are read one at a time.
//   - A slot is a share of the global batch. Several slots may draw rows from the same lane.
//   - A bookmark is the saved file position from which a lane can resume.
type streamPlan struct {
	streamstate.Run
	rank *sampler.EndlessRank
	// loaded has the bookmarks of the cursor from which the run has resumed. Later cursors pass on
	// those of streams that were removed from the mixture, in case they are added again.
	loaded streamstate.Bookmarks
	starts map[int]bookmark.Start // by source ID; nil unless the run has resumed
}

// streams yields each stream of the run, with its component.
func (s *streamPlan) streams() iter.Seq2[*stream.Stream, streamstate.Component] {
	return func(yield func(*stream.Stream, streamstate.Component) bool) {
		for _, component := range s.Components {
			if component.Stream() != nil && !yield(component.Stream(), component) {
				return
			}
		}
	}
}

// weights returns the sum of the weights of the components.
func (s *streamPlan) weights() (sum int) {
	for _, component := range s.Components {
		sum += component.Weight
	}
	return sum
}

// slack returns how many rows of a lane may lie between the slowest and the fastest of its slots.
// That is the present distance, which changes of the global batch may have increased, plus four
// rows for each slot.
func (s *streamPlan) slack(id int, start bookmark.Start) int {
	apart := 0
	for lane, passed := range start.Passed {
		apart = max(apart, start.Reached[lane]-passed)
	}
	return apart + 4*s.Slots/s.Sources[id].Lanes + 2
}

// bookmarks encodes the bookmarks for the position before a step, for sampler.Cursor.Bookmarks. begun reports
// whether some batches of that optimizer step were already delivered. otherBytes is the size of the rest of the
// cursor, which limits how detailed the bookmarks can be.
func (s *streamPlan) bookmarks(epoch, step int, begun bool, otherBytes int) string {
	marks := streamstate.Bookmarks{Changed: slices.Clone(s.loaded.Changed), Allowed: s.loaded.Allowed}
	passed := s.rank.Passed(epoch, step)
	next := step    // the first step from which no row has been delivered
	taken := passed // the rows before that step, by source and lane
	if begun {
		next++
		taken = s.rank.Passed(epoch, next)
	}
	ahead := s.rank.Ahead(epoch, next)
	var choices []streamstate.Choice
	upToDate := map[int]bool{} // the IDs of the streams that provide new bookmarks
	for source, component := range s.streams() {
		id := component.ID
		// Call IsUnchecked before Changed, because the background check for changes may finish in between.
		upToDate[id] = !source.IsUnchecked()
		if source.Changed() {
			marks.Changed = append(marks.Changed, id)
		}
		if !upToDate[id] {
			continue
		}
		hasBegun := slices.Max(taken[id]) > 0 || slices.ContainsFunc(ahead[id], func(rows []int) bool { return len(rows) > 0 })
		first, end := s.rank.LanesOf(id)
		for lane := first; lane < end; lane++ {
			at := bookmark.Progress{Passed: passed[id][lane], Taken: taken[id][lane], Ahead: ahead[id][lane]}
			for _, forms := range source.Bookmarks(lane, at, hasBegun) {
				choices = append(choices, streamstate.Choice{ID: id, Forms: forms})
			}
		}
	}
	// For all other streams, carry over the bookmarks that were loaded on resume.
	for _, mark := range s.loaded.Marks {
		if upToDate[mark.ID] {
			continue
		}
		first, end := s.rank.LanesOf(mark.ID)
		isOwnLane := first <= mark.Lane && mark.Lane < end
		predatesLaneChange := mark.Deal < len(s.Sources[mark.ID].EarlierLanes)
		if isOwnLane || predatesLaneChange {
			marks.Marks = append(marks.Marks, mark)
		}
	}
	marks.Choose(choices, otherBytes)
	return marks.String()
}

// load makes a bookmark.Start for each stream from the bookmarks and counts of a cursor. at is the
// step at which the run continues. Without Config.AllowChanges, load fails if a changed stream lacks bookmarks.
func (s *streamPlan) load(marks streamstate.Bookmarks, counts tally.RunCounts, at sampler.Cursor, cfg Config) error {
	s.loaded = marks
	s.starts = map[int]bookmark.Start{}
	passed := s.rank.Passed(at.Epoch, at.Step)
	reached := s.rank.Reached(at.Epoch, at.Step)
	counted := len(counts) > 0 && counts.Conflict() == nil
	coverage := bookmark.Coverage{
		LacksRank: counted && counts.MissingRanks() != nil,
		Stale:     slices.ContainsFunc(counts, func(w tally.RankCounts) bool { return w.Since != nil }),
	}
	hasAllCounts := counted && !coverage.LacksRank && !coverage.Stale
	if hasAllCounts { // every rank has reported its changes, so no stream remains "possibly changed"
		s.loaded.Allowed = nil
	}
	isOwn := func(w tally.RankCounts) bool { return w.Rank == cfg.Rank && w.World == max(1, cfg.World) }
	isOfOthers := cfg.AllowChanges && coverage.LacksRank && !slices.ContainsFunc(counts, isOwn)
	for _, component := range s.streams() {
		id := component.ID
		start := bookmark.Start{Marks: marks.Of(id), Passed: passed[id], Reached: reached[id], AllowChanges: cfg.AllowChanges}
		start.OwnOnly = marks.OwnOnly && !isOfOthers
		start.Deals = len(s.Sources[id].EarlierLanes)
		start.FirstLane, start.EndLane = s.rank.LanesOf(id)
		start.Coverage = coverage
		start.Coverage.Exact = hasAllCounts && !hasLostShare(counts, id)
		if err := start.Validate(slices.Max(s.Sources[id].AllLanes())); err != nil {
			return fmt.Errorf("sampler: the saved state is corrupt: %w", err)
		}
		start = start.RewindToBookmarks()
		changedBefore := slices.Contains(marks.Changed, id)
		start.Changed = changedBefore || s.Sources[id].HasChanged()
		if changedBefore {
			start.Coverage.Tolerance = s.slack(id, start)
		}
		s.starts[id] = start
		if err := checkStart(start, changedBefore, slices.Contains(s.loaded.Allowed, id)); err != nil {
			return fmt.Errorf("sampler: cannot resume %s: %w", component.Label(), err)
		}
	}
	return nil
}

// checkStart fails if bookmarks that a stream requires are missing.
//
// changedBefore means that the stream changed at an earlier resume, and allowedBefore that it may have. If only
// start.Changed is set, the change is new: the packed length, a file or the number of lanes differs, and the
// lanes have not handled that yet.
func checkStart(start bookmark.Start, changedBefore, allowedBefore bool) error {
	what := "the stream has changed during this run"
	var err error
	switch {
	case start.OwnOnly || start.AllowChanges:
	case changedBefore:
		err = start.CanGoOn()
	case start.Changed:
		err = start.CanChange()
	case allowedBefore: // the bookmarks of its own lanes suffice
		what = "the stream may have changed when the run was previously resumed"
		start.OwnOnly = true
		err = start.CanGoOn()
	}
	if err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	return nil
}

// hasLostShare reports whether some rank's counts of a source are incomplete.
func hasLostShare(counts tally.RunCounts, id int) bool {
	return slices.ContainsFunc(counts, func(w tally.RankCounts) bool { return id < len(w.Counts) && w.Counts[id].Lost })
}

// JoinCursors merges the cursors that all ranks saved after the same step. With the merged cursor, each lane of
// a [Stream] resumes directly at its current shuffle window.
//
// Resuming from a single rank's cursor yields the same rows, but is slower, because the other ranks must
// transform all their earlier rows again. A stream that has changed resumes exactly only from the merged cursor.
func JoinCursors(cursors ...sampler.Cursor) (sampler.Cursor, error) {
	if len(cursors) == 0 {
		return sampler.Cursor{}, errors.New("pipeline: no saved states were provided; pass one per rank")
	}
	var bookmarks []string
	joined := cursors[0]
	for i, c := range cursors {
		bookmarks = append(bookmarks, c.Bookmarks)
		c.Bookmarks = joined.Bookmarks
		if c != joined {
			return sampler.Cursor{}, fmt.Errorf("pipeline: saved state %d (epoch %d, "+
				"step %d) is from a different step or run than saved state 0 (epoch %d, step %d); "+
				"pass the states of all ranks from the same checkpoint", i, c.Epoch, c.Step, joined.Epoch, joined.Step)
		}
	}
	return joined.WithBookmarks(bookmarks...), nil
}
