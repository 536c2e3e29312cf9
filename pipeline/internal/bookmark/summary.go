package bookmark

import "slices"

// Summary reports a stream's progress and losses, according to the bookmarks of all ranks. A number is -1
// if it is unknown.
type Summary struct {
	Passes           int // the passes that the slowest lane has completed
	LeftOut, TooLong int // numbers of documents: see Losses
}

// HasRecords reports whether every bookmarked section has a record that accounts for its pending rows.
// lanes is the number of lanes.
func HasRecords(marks []Bookmark, lanes int) bool {
	lacksRecord := func(b Bookmark) bool {
		return !b.IsJump() && (b.Record == nil || b.Record.Omitted.Uncounted > 0)
	}
	return !slices.ContainsFunc(Start{Marks: marks}.ByLane(lanes), func(laneMarks List) bool { return slices.ContainsFunc(laneMarks, lacksRecord) })
}

// Summarize returns the Summary of a stream. lanes lists the numbers of lanes that the run has had, with
// the current one last. passed has the number of rows that each current lane has delivered.
func Summarize(marks []Bookmark, lanes, passed []int) Summary {
	st := Start{Marks: marks, Deals: len(lanes) - 1}
	// A deal is one division of the files among lanes, and an index in lanes. Just after the number of lanes
	// has changed, the bookmarks are still from an earlier deal. passed doesn't describe those lanes, so their
	// delivered rows come from the bookmarks.
	deal := st.Deal(st.Deals)
	var sum Losses
	var passes []int
	for lane, laneMarks := range st.ByLane(lanes[deal]) {
		var rows int
		if deal == st.Deals {
			rows = passed[lane]
		} else if len(laneMarks) > 0 {
			rows = laneMarks[0].Passed
		}
		pass := -1 // stays unknown if the lane's bookmarks are missing
		for _, mark := range laneMarks {
			if mark.Before <= rows { // a section that begins with the next row counts, as after a jump
				pass = max(pass, mark.Pass)
			}
		}
		if rows == 0 && deal == 0 { // a lane that was never read needs no bookmark
			pass = 0
		}
		passes = append(passes, pass)
		if len(laneMarks) > 0 {
			sum = sum.Plus(laneMarks[len(laneMarks)-1].Losses).Plus(laneMarks[len(laneMarks)-1].OwnLosses)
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
