package engine

import (
	"iter"
	"slices"

	"github.com/shardfeed/shardfeed/internal/engine/bookmark"
	"github.com/shardfeed/shardfeed/internal/engine/endless"
	"github.com/shardfeed/shardfeed/internal/engine/stream"
	"github.com/shardfeed/shardfeed/internal/engine/streamstate"
	"github.com/shardfeed/shardfeed/internal/rows/ordering"
	"github.com/shardfeed/shardfeed/sampler"
)

// streamPlan is the part of a sampling plan that tracks the positions of streams. This file saves those positions in a
// cursor (a rank's saved state), and resume_lanes.go restores them.
//
// It uses these terms:
//
//   - A component is one source of the current mixture.
//   - A lane is a sequence of a stream's files that are read one at a time.
//   - A bookmark is the saved file position from which a lane can resume.
//   - A lane's rows may be used out of order. After rows 0 to 5 and 7, it has "passed" 6 rows, and row 7 is "ahead".
//   - A stream has "changed" if its transform, files, packed length or number of lanes differ from earlier in the run.
type streamPlan struct {
	streamstate.Run               // the sources and components
	rank            *endless.Rank // computes this rank's steps, and the rows that they take from each lane

	// These fields are empty unless the run has resumed.
	loaded streamstate.Bookmarks        // the bookmarks of the cursor from which it has resumed
	starts map[int]bookmark.ResumeState // where the lanes of each stream continue, by source ID
}

// streams yields each source that is a stream, together with its mixture settings, such as its ID and weight.
func (s *streamPlan) streams() iter.Seq2[*stream.Stream, streamstate.Component] {
	return func(yield func(*stream.Stream, streamstate.Component) bool) {
		for _, component := range s.Components {
			if component.Stream() != nil && !yield(component.Stream(), component) {
				return
			}
		}
	}
}

// totalWeight returns the sum of the sampling weights of all sources in the mixture.
func (s *streamPlan) totalWeight() (sum int) {
	for _, component := range s.Components {
		sum += component.Weight
	}
	return sum
}

// withBookmarks returns a copy of c whose Bookmarks field contains this rank's file positions in each stream, along
// with its encoded row and token counts.
func (p *samplingPlan) withBookmarks(c sampler.Cursor, encodedCounts string) sampler.Cursor {
	// c.Step counts batches. With gradient accumulation, an optimizer step consists of several.
	optimizerSteps, extraBatches := p.splitter.Steps(c.Step)
	progress := p.stream.progressAt(c.Epoch, optimizerSteps, extraBatches)
	otherBytes := len(c.Order) + len(encodedCounts)
	c.Bookmarks = ordering.JoinBookmarks(c.Bookmarks, encodedCounts, p.stream.encodeBookmarks(progress, otherBytes))
	return c
}

// laneProgress records which rows of each lane have been used. All fields are indexed by source ID and then by lane.
//
// passed and taken differ only in the middle of an optimizer step. If the completed steps used rows 0 to 3 of a
// lane, and the unfinished one uses rows 4, 5 and 7, then passed is 4, taken is 6, and ahead is [7].
type laneProgress struct {
	passed [][]int   // the number of rows passed in the completed optimizer steps
	taken  [][]int   // the same, but including the unfinished optimizer step
	ahead  [][][]int // the rows beyond taken that were used out of order
}

// progressAt returns the rows consumed from each stream at a position in the given epoch. completedSteps counts whole
// optimizer steps, and extraBatches counts the batches since the last of them.
func (s *streamPlan) progressAt(epoch, completedSteps, extraBatches int) laneProgress {
	passed := s.rank.Passed(epoch, completedSteps)
	if extraBatches <= 0 {
		return laneProgress{passed: passed, taken: passed, ahead: s.rank.Ahead(epoch, completedSteps)}
	}
	begunSteps := completedSteps + 1
	return laneProgress{passed: passed, taken: s.rank.Passed(epoch, begunSteps), ahead: s.rank.Ahead(epoch, begunSteps)}
}

// encodeBookmarks serializes this rank's read position in each stream for a checkpoint. usedBytes is the size of the
// rest of the checkpoint; less detail is saved if little space remains.
func (s *streamPlan) encodeBookmarks(progress laneProgress, usedBytes int) string {
	// Carry over the IDs of the streams that have changed, and of those that an earlier resume allowed to change.
	marks := streamstate.Bookmarks{Changed: slices.Clone(s.loaded.Changed), PossiblyChanged: s.loaded.PossiblyChanged}
	var choices []streamstate.BookmarkVariants
	hasNewMarks := map[int]bool{} // by source ID
	for source, component := range s.streams() {
		id := component.ID
		// After a resume, a stream checks in the background whether it has changed. Call IsChangeCheckPending before
		// Changed. Otherwise a check that finishes between the two calls could make us save new bookmarks without
		// recording the change.
		checkIsPending := source.IsChangeCheckPending()
		if source.Changed() {
			marks.Changed = append(marks.Changed, id)
		}
		if checkIsPending {
			continue // retainedBookmarks keeps the stream's loaded bookmarks
		}
		hasNewMarks[id] = true
		choices = append(choices, s.bookmarkVariants(source, id, progress)...)
	}
	marks.Marks = s.retainedBookmarks(hasNewMarks)
	marks.AddWithinLimit(choices, usedBytes) // adds one variant of each bookmark, according to the space available
	return marks.String()
}

// bookmarkVariants returns this rank's read positions (bookmarks) in the given stream. Each comes in several variants
// of different sizes, so that the caller can choose one that fits in the checkpoint.
func (s *streamPlan) bookmarkVariants(source *stream.Stream, sourceID int, progress laneProgress) (choices []streamstate.BookmarkVariants) {
	passed, taken, ahead := progress.passed[sourceID], progress.taken[sourceID], progress.ahead[sourceID]
	hasRowsAhead := slices.ContainsFunc(ahead, func(rows []int) bool { return len(rows) > 0 })
	sourceHasBegun := slices.Max(taken) > 0 || hasRowsAhead
	first, end := s.rank.LanesOf(sourceID)
	for lane := first; lane < end; lane++ {
		at := bookmark.Progress{Passed: passed[lane], Taken: taken[lane], Ahead: ahead[lane]}
		for _, forms := range source.Bookmarks(lane, at, sourceHasBegun) {
			choices = append(choices, streamstate.BookmarkVariants{ID: sourceID, Variants: forms})
		}
	}
	return choices
}

// retainedBookmarks returns the read positions (bookmarks) that this rank carries over unchanged from the previous
// checkpoint. It skips the streams in updatedSources, which have newer positions. Streams that were removed from the
// mixture are included, in case they are added again.
func (s *streamPlan) retainedBookmarks(updatedSources map[int]bool) (bookmarks []streamstate.Bookmark) {
	for _, mark := range s.loaded.Marks {
		if updatedSources[mark.ID] {
			continue
		}
		first, end := s.rank.LanesOf(mark.ID)
		isOwnLane := first <= mark.Lane && mark.Lane < end
		// If the number of lanes has changed since a bookmark was made, no rank owns its lane, so every rank keeps it.
		laneChangesThen := mark.LaneCountChanges // how often the number had changed when the bookmark was made
		laneChangesNow := len(s.Sources[mark.ID].EarlierLanes)
		predatesLaneChange := laneChangesThen < laneChangesNow
		if isOwnLane || predatesLaneChange {
			bookmarks = append(bookmarks, mark)
		}
	}
	return bookmarks
}
