package bookmark

import "slices"

// This file accounts for skipped training steps when a stream resumes with a change, such as a new transform.
//
// A lane is one of the stream's parallel readers, and a bookmark is its saved read position in the files. After a
// change, a lane restarts: it produces new rows from the input that training had not received.
//
// A program skips steps by raising the step number of a saved state. Start.Passed and Start.Reached are computed from
// that number. For each lane, they say that all rows below Passed were used, and none from Reached on.
// So they include the rows of the skipped steps, which the lane never produced.
//
// For example, a lane was saved at row 15, which its bookmark stores as Bookmark.Passed. The raised step makes
// Start.Passed 50, but no bookmark says where row 50 is in the files. So the lane must restart at row 15. Training
// still continues at row 50, so the new rows 15 to 49 are never used.

// RewindToBookmarks handles steps that were skipped after the state was saved. It returns a copy with Passed and
// Reached as they were when the bookmarks were saved. The copy's SkippedSteps says whether any steps were skipped.
func (st Start) RewindToBookmarks() Start {
	if st.Coverage.Stale { // the bookmarks are out of date, so the steps since then were delivered, not skipped
		return st
	}
	if st.LaneCountChanged() { // the new lanes start at row 0, so any progress comes from skipped steps
		st.SkippedSteps = slices.Max(st.Reached) > 0
		return st
	}
	st.Passed, st.Reached = slices.Clone(st.Passed), slices.Clone(st.Reached)
	for lane, marks := range st.ByLane(len(st.Passed)) {
		if len(marks) == 0 {
			continue
		}
		last := marks[len(marks)-1]
		stepWasRaised := last.storesPassed() && st.Passed[lane] > last.Passed
		if !stepWasRaised {
			continue
		}
		st.SkippedSteps = true
		if !last.HasWindowEnd() { // the bookmark is only a position, and already says where the lane restarts
			continue
		}
		st.Passed[lane] = last.Passed
		// Bookmarks do not store Reached, so cap it at the end of the bookmarked rows, but not below Passed.
		st.Reached[lane] = min(st.Reached[lane], max(last.Passed, last.End()))
	}
	return st
}

// storesPassed reports whether b.Passed is set. Bookmarks that were saved by v0.2.0 lack it.
func (b Bookmark) storesPassed() bool {
	if b.IsRecent { // the current format
		return true
	}
	// v0.3.0 added Passed together with WindowEnd. Passed may really be 0, so test WindowEnd instead.
	return b.HasWindowEnd()
}

// Delivered handles steps that were skipped before the state was saved. Given a lane and its bookmarks, it returns
// the lane's Passed and Reached without the rows of those steps. That is possible only if the bookmarks are known to
// cover every delivered row (Coverage.Exact). Otherwise it returns the two numbers unchanged.
func (st Start) Delivered(lane int, marks List) (passed, reached int) {
	if !st.Coverage.Exact || len(marks) == 0 {
		return st.Passed[lane], st.Reached[lane]
	}
	// The bookmarks cover every delivered row, so the rows beyond them were skipped.
	end := marks[len(marks)-1].End()
	return min(st.Passed[lane], end), min(st.Reached[lane], end)
}
