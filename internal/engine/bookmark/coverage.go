package bookmark

import "github.com/shardfeed/shardfeed/internal/base/fault"

// This file decides whether a checkpoint has enough bookmarks (read positions) to resume a changed stream.
//
// A stream is read by parallel readers, called lanes. If the stream is unchanged, a lane without bookmarks can find
// its position by producing all its rows again. After a change, such as a new transform, that is impossible. The lane
// must restart from its bookmarks instead, and would repeat documents if they were missing or out of date.
//
// A ResumeState holds everything that one rank loads from the checkpoint to resume a stream. ResumeState.Passed is, for
// each lane, the first row that training has not used.

// Coverage describes whether the bookmarks (read positions) in a checkpoint account for every row that training has
// received.
//
// It is derived from the row counts that each rank saves; see package tally. If the checkpoint has no row counts, all
// three flags are false, and bookmarks are considered up to date if they extend to ResumeState.Passed.
type Coverage struct {
	// Exact indicates that no delivered row lies beyond the bookmarks. LacksRank and Stale are then false.
	Exact bool
	// LacksRank indicates that the bookmarks of some rank are missing.
	LacksRank bool
	// Stale indicates that the bookmarks are from an earlier step than the state, because the process that had the
	// later ones has ended.
	Stale bool
	// Tolerance is how many rows a lane's bookmarks may fall short of ResumeState.Passed, and still count as up to
	// date. It is 0 unless the stream has changed before, since a change can leave row numbers that never get a
	// bookmark.
	Tolerance int
}

// CheckExactRestart checks that the checkpoint's read positions are complete and up to date, so that a changed stream
// can resume without repeating documents. If they are not, it returns an error with advice for the user.
func (st ResumeState) CheckExactRestart() error {
	if st.Coverage.Exact {
		return nil
	}
	if st.IsMissingBookmarks() {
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
		if st.needsBookmarksFor(lane) && !st.IsUpToDate(lane, marks) {
			return errMissingBookmarks
		}
	}
	return nil
}

// CheckResumable checks that a stream that changed earlier in the run can resume from this checkpoint. Every lane that
// has delivered rows needs a saved read position. Unlike CheckExactRestart, it accepts outdated positions, because the
// rows after them can be reproduced.
func (st ResumeState) CheckResumable() error {
	if st.LaneCountChanged() { // that is a new change
		return st.CheckExactRestart()
	}
	if st.IsMissingBookmarks() {
		return errMissingBookmarks
	}
	if st.Coverage.Exact {
		return nil
	}
	for lane, marks := range st.ByLane(len(st.Passed)) {
		isMissing := st.needsBookmarksFor(lane) && len(marks) == 0
		if isMissing && st.hasDeliveredRows(lane) {
			return errMissingBookmarks
		}
	}
	return nil
}

// hasDeliveredRows reports whether training has consumed any row from the given lane, even out of order.
func (st ResumeState) hasDeliveredRows(lane int) bool { return st.Reached[lane] > 0 }

// IsMissingBookmarks reports whether the checkpoint lacks read positions that this rank needs from another rank.
// A rank that resumes from its own state needs none from the others.
func (st ResumeState) IsMissingBookmarks() bool { return st.Coverage.LacksRank && !st.OwnLanesOnly }

// needsBookmarksFor reports whether this rank needs the bookmarks of the given lane (parallel reader) in order to
// resume. It needs all of them, unless st.OwnLanesOnly is set and another rank reads the lane.
func (st ResumeState) needsBookmarksFor(lane int) bool { return !st.OwnLanesOnly || st.ReadsLane(lane) }

// IsUpToDate reports whether the read positions in marks reflect the given lane's progress at the time of the
// checkpoint.
func (st ResumeState) IsUpToDate(lane int, marks List) bool {
	return st.Coverage.Exact || marks.Covers(st.Passed[lane], st.Coverage.Tolerance)
}

var errMissingBookmarks = fault.Optionf("cannot resume exactly with a changed stream: the saved state is missing read positions; " +
	"load the unmodified saved states of all ranks and run one step before skipping any, " + allowChangesAdvice)

const allowChangesAdvice = "or set Config.AllowChanges to resume from an approximate position, which may repeat or skip documents"
