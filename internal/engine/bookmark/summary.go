package bookmark

import "slices"

// This file computes statistics from the bookmarks (saved read positions) of a stream. A lane is one of the stream's
// parallel readers, and a pass is one reading of a lane's files.

// Summary reports how far a stream has been read and how many documents it has dropped. Unknown values are -1.
type Summary struct {
	Passes  int // complete passes over its files by the slowest lane (parallel reader)
	Skipped int // documents skipped when resuming with a changed stream
	TooLong int // documents longer than a packed row
}

const unknown = -1

// Summarize computes a stream's statistics from its saved read positions, marks. laneCounts is the history of its
// number of lanes (parallel readers), oldest first. delivered holds the number of rows that each current lane has
// delivered.
func Summarize(marks []Bookmark, laneCounts, delivered []int) Summary {
	laneChangesNow := len(laneCounts) - 1
	saved := ResumeState{Marks: marks, LaneCountChanges: laneChangesNow}
	savedIndex := saved.SavedLaneCountIndex()
	lanesWhenSaved := laneCounts[savedIndex]
	byLane := saved.ByLane(lanesWhenSaved)
	if saved.LaneCountChanged() { // the bookmarks belong to the old lanes, but delivered describes the new ones
		delivered = savedRowCounts(byLane)
	}

	passes := make([]int, len(byLane))
	var losses DropCounts
	for lane, laneMarks := range byLane {
		passes[lane] = laneMarks.passAt(delivered[lane])
		isAtStartOfRun := delivered[lane] == 0 && savedIndex == 0
		if isAtStartOfRun { // its pass is known even without a bookmark
			passes[lane] = 0
		}
		if len(laneMarks) > 0 {
			losses = losses.Plus(laneMarks[len(laneMarks)-1].TotalDrops())
		}
	}

	summary := Summary{Passes: slices.Min(passes), Skipped: losses.Skipped, TooLong: losses.TooLong}
	// If any lane is unknown (-1), so is the minimum. But a lane in its first pass proves that the minimum is 0.
	if slices.Contains(passes, 0) {
		summary.Passes = 0
	}
	if losses.UncountedSkips > 0 { // a change has skipped an unknown number of documents
		summary.Skipped = unknown
	}
	return summary
}

// savedRowCounts returns the number of rows that each lane had delivered at the time of the checkpoint, according to
// its read positions in byLane.
func savedRowCounts(byLane []List) []int {
	delivered := make([]int, len(byLane))
	for lane, marks := range byLane {
		if len(marks) > 0 {
			delivered[lane] = marks[0].Passed
		}
	}
	return delivered
}

// passAt returns the index of the pass over the files that produced the given output row, or -1 if row precedes all
// bookmarks.
func (marks List) passAt(row int) int {
	pass := unknown
	for _, mark := range marks {
		if mark.FirstRow <= row {
			pass = max(pass, mark.Pass)
		}
	}
	return pass
}

// ListsPendingInputs reports whether the saved read positions in marks account for all undelivered documents, either by
// listing their input rows or by counting them as omitted. Only the first numLanes lanes are checked.
func ListsPendingInputs(marks []Bookmark, numLanes int) bool {
	lacksRecord := func(b Bookmark) bool {
		isUnaccounted := b.PendingInputs == nil || b.PendingInputs.Omitted.UncountedSkips > 0
		return b.HasRows() && isUnaccounted
	}
	st := ResumeState{Marks: marks}
	for _, laneMarks := range st.ByLane(numLanes) {
		if slices.ContainsFunc(laneMarks, lacksRecord) {
			return false
		}
	}
	return true
}
