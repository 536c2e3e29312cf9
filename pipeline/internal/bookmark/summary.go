package bookmark

import "slices"

// Summary reports how far a stream has been read, and how many documents it has dropped. A field is -1 if it is unknown.
//
// It is computed from the bookmarks (saved positions) of all lanes. A lane is one of the stream's independent
// sequences of rows, and a pass is one reading of a lane's files.
type Summary struct {
	Passes           int // the passes that the slowest lane has completed
	LeftOut, TooLong int // the documents that were skipped after a change, and those dropped for their length
}

// HasRecords reports whether every bookmark that has rows also has a [Record] of which of them are
// undelivered. lanes is the number of lanes.
func HasRecords(marks []Bookmark, lanes int) bool {
	lacksRecord := func(b Bookmark) bool {
		if b.IsJump() { // it has no rows to record
			return false
		}
		return b.Record == nil || b.Record.Omitted.Uncounted > 0 // the latter is a record of unknown contents
	}
	st := Start{Marks: marks}
	for _, laneMarks := range st.ByLane(lanes) {
		if slices.ContainsFunc(laneMarks, lacksRecord) {
			return false
		}
	}
	return true
}

// Summarize returns the Summary of a stream. lanes lists the numbers of lanes that the run has had, with
// the current one last. passed has the number of rows that each current lane has delivered.
func Summarize(marks []Bookmark, lanes, passed []int) Summary {
	// A deal is an index in lanes. If the number of lanes has just changed, the bookmarks are from an older deal.
	currentDeal := len(lanes) - 1
	st := Start{Marks: marks, Deals: currentDeal}
	savedDeal := st.Deal(currentDeal)
	var sum Losses
	var passes []int
	for lane, laneMarks := range st.ByLane(lanes[savedDeal]) {
		var rows int // the number of rows that the lane has delivered
		if savedDeal == currentDeal {
			rows = passed[lane]
		} else if len(laneMarks) > 0 {
			// passed describes the new lanes, so use the count that the old lane saved.
			rows = laneMarks[0].Passed
		}
		neverRead := rows == 0 && savedDeal == 0
		if neverRead { // such a lane needs no bookmark
			passes = append(passes, 0)
		} else {
			passes = append(passes, laneMarks.passAt(rows))
		}
		if len(laneMarks) > 0 {
			last := laneMarks[len(laneMarks)-1]
			sum = sum.Plus(last.Losses).Plus(last.OwnLosses) // the losses before the bookmark's rows, and among them
		}
	}
	summary := Summary{Passes: slices.Min(passes), LeftOut: sum.LeftOut, TooLong: sum.TooLong}
	// A lane in its first pass decides the minimum, even if the passes of other lanes are unknown.
	if slices.Contains(passes, 0) {
		summary.Passes = 0
	}
	if sum.Uncounted > 0 { // a change has skipped an unknown number of documents
		summary.LeftOut = -1
	}
	return summary
}

// passAt returns the highest pass among the bookmarks that start at or before a row, or -1 if there are none.
func (all List) passAt(row int) int {
	pass := -1
	for _, mark := range all {
		if mark.Before <= row {
			pass = max(pass, mark.Pass)
		}
	}
	return pass
}
