package bookmark

import "github.com/shardfeed/shardfeed/internal/base/fault"

// This file decides whether a saved state has enough bookmarks (read positions) to resume a changed stream.
//
// A stream is read by parallel readers, called lanes. If the stream is unchanged, a lane without bookmarks can find
// its position by producing all its rows again. After a change, such as a new transform, that is impossible. The lane
// must restart from its bookmarks instead, and would repeat documents if they were missing or out of date.
//
// A Start has everything that one rank loads from the saved state to resume a stream. Start.Passed is, for each lane,
// the first row that training has not used.

// Coverage says whether the saved bookmarks account for all rows that were delivered to training.
//
// It is derived from the row counts that each rank saves beside its bookmarks: see package tally. If the state has no
// such counts, all three flags are false. A lane then counts as up to date if its bookmarks extend to Start.Passed.
type Coverage struct {
	// Exact means that no delivered row lies beyond the bookmarks. LacksRank and Stale are then false.
	Exact bool
	// LacksRank means that the bookmarks of some rank are missing.
	LacksRank bool
	// Stale means that the bookmarks are from an earlier step than the state, because the process that
	// had the later ones has ended.
	Stale bool
	// Tolerance is how many rows a lane's bookmarks may fall short of Start.Passed, and still count as up to date. It is
	// 0 unless the stream has changed before, since a change can leave row numbers that never get a bookmark.
	Tolerance int
}

// CanChange returns nil if the stream can change at this resume without repeating documents. That requires up-to-date
// bookmarks. Otherwise it returns an error that tells the user what to do.
func (st Start) CanChange() error {
	if st.Coverage.Exact {
		return nil
	}
	if st.LacksNeededRank() {
		return errMissingBookmarks
	}
	if st.Coverage.Stale {
		return fault.Optionf("cannot resume exactly with a changed stream: the state was saved after the reader process exited, " +
			"so its read positions are out of date; undo the change until the next checkpoint, " +
			allowChangesAdvice)
	}
	if st.LaneCountChanged() {
		// Skip the comparison below: Passed describes the new lanes, but the bookmarks describe the old ones.
		return nil
	}
	for lane, marks := range st.ByLane(len(st.Passed)) {
		if st.needsBookmarksOf(lane) && !st.IsUpToDate(lane, marks) {
			return errMissingBookmarks
		}
	}
	return nil
}

// CanGoOn is the weaker check for a stream that changed at an earlier resume, and does not change now. It returns nil if
// the stream can resume. Each lane that was read needs a bookmark, but that need not be up to date, since the lane
// can reproduce the rows that follow it.
func (st Start) CanGoOn() error {
	if st.LaneCountChanged() { // that is a new change
		return st.CanChange()
	}
	if st.LacksNeededRank() {
		return errMissingBookmarks
	}
	if st.Coverage.Exact {
		return nil
	}
	for lane, marks := range st.ByLane(len(st.Passed)) {
		isMissing := st.needsBookmarksOf(lane) && len(marks) == 0
		if isMissing && st.hasDeliveredRows(lane) {
			return errMissingBookmarks
		}
	}
	return nil
}

// hasDeliveredRows reports whether training has used any row of a lane. Rows may be used out of order, so it tests
// Reached, the row after the highest used one. If only row 1 was used, Passed is still 0, but Reached is 2.
func (st Start) hasDeliveredRows(lane int) bool { return st.Reached[lane] > 0 }

// LacksNeededRank reports whether some rank's bookmarks are missing, and this rank needs them. OwnOnly means that
// it needs only its own bookmarks, as when the rank resumes from its own state.
func (st Start) LacksNeededRank() bool { return st.Coverage.LacksRank && !st.OwnOnly }

// needsBookmarksOf reports whether this rank must have the bookmarks of a lane after a change. It needs those of all
// lanes, unless OwnOnly limits that to the lanes that it reads.
func (st Start) needsBookmarksOf(lane int) bool { return !st.OwnOnly || st.Owns(lane) }

// IsUpToDate reports whether marks, the bookmarks of a lane, show where it was reading when the state was saved.
func (st Start) IsUpToDate(lane int, marks List) bool {
	return st.Coverage.Exact || marks.Cover(st.Passed[lane], st.Coverage.Tolerance)
}

var errMissingBookmarks = fault.Optionf("cannot resume exactly with a changed stream: the saved state is missing read positions; " +
	"load the unmodified saved states of all ranks and run one step before skipping any, " + allowChangesAdvice)

const allowChangesAdvice = "or set Config.AllowChanges to resume from an approximate position, which may repeat or skip documents"
