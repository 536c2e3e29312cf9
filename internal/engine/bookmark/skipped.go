package bookmark

import "slices"

// This file accounts for skipped training steps when a run resumes with a changed stream (for example, a new
// transform).
//
// A lane is one of the stream's parallel readers, and a bookmark is its saved read position in the files. After a
// change, a lane restarts: it produces new rows from the input that training had not received.
//
// A program skips steps by raising the step number of a checkpoint. ResumeState.Passed and ResumeState.Reached are
// computed from that number. For each lane, they say that all rows below Passed were used, and none from Reached on. So
// they include the rows of the skipped steps, which the lane never produced.
//
// For example, a lane was saved at row 15, which its bookmark stores as Bookmark.Passed. The raised step makes
// ResumeState.Passed 50, but no bookmark records where row 50 is in the files. So the lane must restart at row 15.
// Training still continues at row 50, so the new rows 15 to 49 are never used.

// RewindToBookmarks returns a copy of st with its row counters, Passed and Reached, reset to their values when the
// checkpoint was saved. They differ if the program raised the checkpoint's step number to skip steps, in which case the
// copy has SkippedSteps set.
func (st ResumeState) RewindToBookmarks() ResumeState {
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
		stepWasRaised := last.recordsProgress() && st.Passed[lane] > last.Passed
		if !stepWasRaised {
			continue
		}
		st.SkippedSteps = true
		if !last.HasWindowEnd() { // the bookmark is only a position, and already records where the lane restarts
			continue
		}
		st.Passed[lane] = last.Passed
		// Bookmarks do not store Reached, so cap it at the end of the bookmarked rows, but not below Passed.
		st.Reached[lane] = min(st.Reached[lane], max(last.Passed, last.End()))
	}
	return st
}

// DeliveredBounds returns the given lane's first undelivered row and one past its highest delivered row, excluding
// steps that were skipped before the checkpoint. Skipped steps can be detected only if the read positions in marks
// cover every delivered row. Otherwise it returns st.Passed[lane] and st.Reached[lane] unchanged.
func (st ResumeState) DeliveredBounds(lane int, marks List) (passed, reached int) {
	if !st.Coverage.Exact || len(marks) == 0 {
		return st.Passed[lane], st.Reached[lane]
	}
	// The bookmarks cover every delivered row, so the rows beyond them were skipped.
	end := marks[len(marks)-1].End()
	return min(st.Passed[lane], end), min(st.Reached[lane], end)
}
