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
		return !b.IsJump() && (b.Record == nil || b.Record.Omitted.Uncounted > 0)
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
	st := Start{Marks: marks, Deals: len(lanes) - 1}
	deal := st.Deal(st.Deals) // the bookmarks were saved with lanes[deal] lanes
	var sum Losses
	var passes []int
	for lane, laneMarks := range st.ByLane(lanes[deal]) {
		var rows int // the number of rows that the lane has delivered
		if deal == st.Deals {
			rows = passed[lane]
		} else if len(laneMarks) > 0 {
			// The number of lanes has just changed, so passed does not apply to these bookmarks.
			rows = laneMarks[0].Passed
		}
		pass := -1 // stays unknown if the lane's bookmarks are missing
		for _, mark := range laneMarks {
			if mark.Before <= rows { // includes a bookmark that starts at the very next row
				pass = max(pass, mark.Pass)
			}
		}
		if rows == 0 && deal == 0 { // a lane that was never read needs no bookmark
			pass = 0
		}
		passes = append(passes, pass)
		if len(laneMarks) > 0 {
			last := laneMarks[len(laneMarks)-1]
			sum = sum.Plus(last.Losses).Plus(last.OwnLosses)
		}
	}
	summary := Summary{Passes: slices.Min(passes), LeftOut: sum.LeftOut, TooLong: sum.TooLong}
	// A lane in its first pass decides the minimum, even if the passes of other lanes are unknown.
	if slices.Contains(passes, 0) {
		summary.Passes = 0
	}
	if sum.Uncounted > 0 {
		summary.LeftOut = -1
	}
	return summary
}
