package bookmark

import "slices"

// Summary is what the bookmarks of all ranks say of a stream's past. A number is -1 if they can't tell it.
type Summary struct {
	Passes           int // that the slowest lane has completed
	LeftOut, TooLong int // documents: see losses
}

// HasRecords reports whether the bookmarks of a stream with so many lanes say what has come of their sections.
func HasRecords(marks []Bookmark, lanes int) bool {
	lacksRecord := func(b Bookmark) bool {
		return !b.IsJump() && (b.Record == nil || b.Record.Omitted.Uncounted > 0)
	}
	return !slices.ContainsFunc(Start{Marks: marks}.ByLane(lanes), func(own List) bool { return slices.ContainsFunc(own, lacksRecord) })
}

// Summarize returns the Summary of a stream. lanes has each number of lanes that it has had, and passed the
// rows that each of the present lanes has given.
func Summarize(marks []Bookmark, lanes, passed []int) Summary {
	st := Start{Marks: marks, Deals: len(lanes) - 1}
	deal := st.Deal(st.Deals)
	var sum Losses
	var passes []int
	for lane, own := range st.ByLane(lanes[deal]) {
		var rows int
		if deal == st.Deals {
			rows = passed[lane]
		} else if len(own) > 0 {
			rows = own[0].Passed
		}
		pass := -1
		for _, mark := range own {
			if mark.Before <= rows { // a section that begins with the next row counts, as after a jump
				pass = max(pass, mark.Pass)
			}
		}
		if rows == 0 && deal == 0 {
			pass = 0
		}
		passes = append(passes, pass)
		if len(own) > 0 {
			sum = sum.Plus(own[len(own)-1].Losses).Plus(own[len(own)-1].OwnLosses)
		}
	}
	summary := Summary{Passes: slices.Min(passes), LeftOut: sum.LeftOut, TooLong: sum.TooLong}
	if slices.Contains(passes, 0) {
		summary.Passes = 0
	}
	if sum.Uncounted > 0 {
		summary.LeftOut = -1
	}
	return summary
}
