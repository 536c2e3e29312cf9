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
//   - Slots may use a lane's rows out of order. After rows 0 to 5 and 7, the lane has "passed" 6 rows and "reached"
//     8, and row 7 is "ahead".
//   - A stream has "changed" if its transform, files, packed length or number of lanes differ from earlier in the run.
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

// totalWeight returns the sum of the weights of the components.
func (s *streamPlan) totalWeight() (sum int) {
	for _, component := range s.Components {
		sum += component.Weight
	}
	return sum
}

// slack returns how many rows of a lane may lie between the slowest and the fastest of its slots.
// That is the present distance, which changes of the global batch may have increased, plus a margin of
// four rows for each of the lane's slots, and two more.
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
	// passed has the rows passed before the step. taken and ahead also count the step itself if it has begun. All
	// three are indexed by source ID and lane.
	passed := s.rank.Passed(epoch, step)
	taken := passed
	firstUntouchedStep := step
	if begun {
		firstUntouchedStep = step + 1
		taken = s.rank.Passed(epoch, firstUntouchedStep)
	}
	ahead := s.rank.Ahead(epoch, firstUntouchedStep)

	var choices []streamstate.Choice // each bookmark in several forms, which differ in size and detail
	upToDate := map[int]bool{}       // the IDs of the streams that provide new bookmarks
	for source, component := range s.streams() {
		id := component.ID
		// After a resume, a stream checks in the background whether it has changed. Until then it is "unchecked", and
		// keeps the loaded bookmarks. Call IsUnchecked before Changed, because the check may finish in between.
		upToDate[id] = !source.IsUnchecked()
		if source.Changed() {
			marks.Changed = append(marks.Changed, id)
		}
		if !upToDate[id] {
			continue
		}
		hasRowsAhead := slices.ContainsFunc(ahead[id], func(rows []int) bool { return len(rows) > 0 })
		sourceHasBegun := slices.Max(taken[id]) > 0 || hasRowsAhead
		first, end := s.rank.LanesOf(id)
		for lane := first; lane < end; lane++ {
			at := bookmark.Progress{Passed: passed[id][lane], Taken: taken[id][lane], Ahead: ahead[id][lane]}
			for _, forms := range source.Bookmarks(lane, at, sourceHasBegun) {
				choices = append(choices, streamstate.Choice{ID: id, Forms: forms})
			}
		}
	}
	marks.Marks = s.carriedOverMarks(upToDate)
	marks.Choose(choices, otherBytes) // adds one form of each choice, according to the space available
	return marks.String()
}

// carriedOverMarks returns the bookmarks that were loaded on resume and that this rank must save again, because
// their streams are not in upToDate.
func (s *streamPlan) carriedOverMarks(upToDate map[int]bool) (marks []streamstate.Bookmark) {
	for _, mark := range s.loaded.Marks {
		if upToDate[mark.ID] {
			continue
		}
		first, end := s.rank.LanesOf(mark.ID)
		isOwnLane := first <= mark.Lane && mark.Lane < end
		// Deal is the number of lane changes before the bookmark was made. Older lanes belong to no current rank.
		predatesLaneChange := mark.Deal < len(s.Sources[mark.ID].EarlierLanes)
		if isOwnLane || predatesLaneChange {
			marks = append(marks, mark)
		}
	}
	return marks
}

// load makes a bookmark.Start for each stream from the bookmarks and counts of a cursor. at is the
// step at which the run continues. Without Config.AllowChanges, load fails if a changed stream lacks bookmarks.
func (s *streamPlan) load(marks streamstate.Bookmarks, counts tally.RunCounts, at sampler.Cursor, cfg Config) error {
	s.loaded = marks
	s.starts = map[int]bookmark.Start{}
	passed := s.rank.Passed(at.Epoch, at.Step)
	reached := s.rank.Reached(at.Epoch, at.Step)
	// Each rank saves its counts with its bookmarks, so the counts show which ranks the cursor covers. Counts are
	// stale if they are older than the cursor's position.
	hasCounts := len(counts) > 0 && counts.Conflict() == nil
	coverage := bookmark.Coverage{
		LacksRank: hasCounts && counts.MissingRanks() != nil,
		Stale:     slices.ContainsFunc(counts, func(saved tally.RankCounts) bool { return saved.Since != nil }),
	}
	hasAllCounts := hasCounts && !coverage.LacksRank && !coverage.Stale
	// Allowed lists the streams that may have changed unnoticed, in the lanes of other ranks.
	if hasAllCounts { // every rank has reported its changes, so no doubt remains
		s.loaded.Allowed = nil
	}
	// Python sets OwnOnly when a rank continues from its own cursor in a new reader process. Such a rank does not
	// need the bookmarks of other ranks' lanes.
	isThisRank := func(saved tally.RankCounts) bool { return saved.Rank == cfg.Rank && saved.World == max(1, cfg.World) }
	usesOtherRanksCursor := cfg.AllowChanges && coverage.LacksRank && !slices.ContainsFunc(counts, isThisRank)
	needsOnlyOwnBookmarks := marks.OwnOnly && !usesOtherRanksCursor
	for _, component := range s.streams() {
		id := component.ID
		start := bookmark.Start{Marks: marks.Of(id), Passed: passed[id], Reached: reached[id], AllowChanges: cfg.AllowChanges}
		start.OwnOnly = needsOnlyOwnBookmarks
		start.Deals = len(s.Sources[id].EarlierLanes) // how often the number of lanes has changed
		start.FirstLane, start.EndLane = s.rank.LanesOf(id)
		start.Coverage = coverage
		// Exact means that the bookmarks account for every delivered row.
		start.Coverage.Exact = hasAllCounts && !hasLostShare(counts, id)
		if err := start.Validate(slices.Max(s.Sources[id].AllLanes())); err != nil {
			return fmt.Errorf("sampler: the saved state is corrupt: %w", err)
		}
		start = start.RewindToBookmarks() // matters if steps were skipped after the state was saved
		changedBefore := slices.Contains(marks.Changed, id)
		start.Changed = changedBefore || s.Sources[id].HasChanged()
		if changedBefore {
			// A change can leave row numbers that are never requested, and so never bookmarked. Let a lane's
			// bookmarks lag behind its position by up to Tolerance rows.
			start.Coverage.Tolerance = s.slack(id, start)
		}
		s.starts[id] = start
		mayHaveChanged := slices.Contains(s.loaded.Allowed, id)
		if err := checkStart(start, changedBefore, mayHaveChanged); err != nil {
			return fmt.Errorf("sampler: cannot resume %s: %w", component.Label(), err)
		}
	}
	return nil
}

// checkStart fails if bookmarks that a stream requires are missing.
//
// An unchanged stream requires none, because it can be replayed from the beginning. The other cases are:
//
//   - changedBefore: the stream changed at an earlier resume.
//   - start.Changed alone: the packed length, a file or the number of lanes differs, and the lanes have yet to switch.
//   - mayHaveChanged: an earlier resume may have missed a change in the lanes of other ranks.
func checkStart(start bookmark.Start, changedBefore, mayHaveChanged bool) error {
	if start.OwnOnly || start.AllowChanges { // missing bookmarks are acceptable
		return nil
	}
	const hasChanged = "the stream has changed during this run"
	var reason string // why the bookmarks are required
	var err error
	switch {
	case changedBefore:
		reason = hasChanged
		err = start.CanGoOn() // a lane cannot replay across a change, so each one that was read needs a bookmark
	case start.Changed:
		reason = hasChanged
		err = start.CanChange() // every lane must be able to switch to the changed stream exactly
	case mayHaveChanged:
		reason = "the stream may have changed when the run was previously resumed"
		start.OwnOnly = true // the bookmarks of this rank's lanes suffice
		err = start.CanGoOn()
	}
	if err != nil {
		return fmt.Errorf("%s: %w", reason, err)
	}
	return nil
}

// hasLostShare reports whether some rank's counts of a source are incomplete.
func hasLostShare(counts tally.RunCounts, id int) bool {
	return slices.ContainsFunc(counts, func(rank tally.RankCounts) bool { return id < len(rank.Counts) && rank.Counts[id].Lost })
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
		c.Bookmarks = joined.Bookmarks // all other fields must be equal
		if c != joined {
			return sampler.Cursor{}, fmt.Errorf("pipeline: saved state %d (epoch %d, "+
				"step %d) is from a different step or run than saved state 0 (epoch %d, step %d); "+
				"pass the states of all ranks from the same checkpoint", i, c.Epoch, c.Step, joined.Epoch, joined.Step)
		}
	}
	return joined.WithBookmarks(bookmarks...), nil
}
