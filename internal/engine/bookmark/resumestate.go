package bookmark

import (
	"fmt"
	"math"
	"slices"
)

// This file merges the bookmarks that all ranks have saved for a stream.
//
// A stream is read by parallel readers, called lanes. Each produces numbered rows in chunks, and a bookmark records
// where in the files a chunk comes from. Several ranks may read the same lane.
//
// A run may resume with a changed stream (for example, a new transform) or a different number of lanes. A lane then
// restarts, and first reads its Backlog of leftover input rows.

// ResumeState holds the checkpoint data that one rank needs to resume one stream. The zero value represents the
// beginning of a run.
type ResumeState struct {
	Marks    []Bookmark // the bookmarks of all lanes, from all ranks in the state
	Coverage Coverage   // whether any bookmarks are missing

	// Passed and Reached hold a row number for each lane, computed from the saved step. The earlier steps used all rows
	// below Passed, and none from Reached on. The two differ if rows were used out of order, as in a mixture. After
	// rows 0 to 5 and 7, Passed is 6 and Reached is 8.
	Passed, Reached []int
	// SkippedSteps indicates that the program has skipped steps since the bookmarks were saved.
	SkippedSteps bool
	// IsMidStep indicates that the run continues between two batches of an optimizer step.
	IsMidStep bool

	// The rank reads the lanes from FirstLane to EndLane-1.
	FirstLane, EndLane int
	// OwnLanesOnly indicates that the rank needs no bookmarks of other lanes, as when it continues from its own state
	// in a new process.
	OwnLanesOnly bool

	LaneCountChanges int  // how many times the number of lanes has changed during the run, including at this resume
	Changed          bool // whether the stream, such as its transform or a file, is known to have changed during the run
	AllowChanges     bool // whether a lane may restart, rather than fail, if its bookmarks do not match or are missing
}

// ReadsLane reports whether the given lane of the stream is assigned to this rank.
func (st ResumeState) ReadsLane(lane int) bool { return st.FirstLane <= lane && lane < st.EndLane }

// LaneCountChanged reports whether the stream's number of lanes (parallel readers) has changed since its read positions
// were saved.
func (st ResumeState) LaneCountChanged() bool { return st.SavedLaneCountIndex() < st.LaneCountChanges }

// SavedLaneCountIndex identifies the number of lanes (parallel readers) that the stream had when its oldest read
// position was saved. That number can change on each resume, so the result is an index into its history, where 0 is the
// original count. If st has no read positions, it returns the index of the current count.
func (st ResumeState) SavedLaneCountIndex() int {
	return min(st.LaneCountChanges, minLaneCountChanges(st.Marks))
}

// minLaneCountChanges returns the smallest LaneCountChanges value in marks, or math.MaxInt if marks is empty.
func minLaneCountChanges(marks []Bookmark) int {
	fewest := math.MaxInt
	for _, mark := range marks {
		fewest = min(fewest, mark.LaneCountChanges)
	}
	return fewest
}

// ByLane merges the read positions saved by all ranks into one list per lane. If some predate a change in the lane
// count, only those are used, and the change is applied again on resume.
func (st ResumeState) ByLane(numLanes int) []List {
	fewestChanges := minLaneCountChanges(st.Marks)
	unmerged := make([][]Bookmark, numLanes)
	for _, mark := range st.Marks {
		if mark.LaneCountChanges == fewestChanges && mark.Lane < numLanes {
			unmerged[mark.Lane] = append(unmerged[mark.Lane], mark)
		}
	}
	merged := make([]List, numLanes)
	for lane, marks := range unmerged {
		merged[lane] = mergeLaneBookmarks(marks)
	}
	return merged
}

// mergeLaneBookmarks combines the read positions that different ranks saved for the same lane into a sorted list,
// dropping duplicate and obsolete entries.
func mergeLaneBookmarks(marks []Bookmark) (merged List) {
	for _, mark := range marks {
		if i, exists := merged.Search(mark.FirstRow); !exists || mark.supersedes(merged[i]) {
			merged = merged.Insert(mark)
		}
	}
	// A bookmark without rows marks a restart after a change, so the bookmarks before it are obsolete.
	for _, mark := range marks {
		if !mark.HasRows() {
			merged = slices.DeleteFunc(merged, func(m Bookmark) bool { return m.FirstRow < mark.FirstRow })
		}
	}
	if backlog := longestBacklog(marks); backlog != nil {
		merged[0].Backlog = backlog // a List keeps the lane's backlog in its first bookmark
	}
	return merged
}

// supersedes reports whether b should replace other when two ranks have saved a bookmark for the same row. It should if
// b is non-empty and at least as recent and detailed as other.
func (b Bookmark) supersedes(other Bookmark) bool {
	return b.HasRows() && !other.PendingInputs.isBetterThan(b.PendingInputs)
}

// longestBacklog returns the longest backlog (list of leftover input rows) in marks, or nil if there is none. Each rank
// saves only the part it has not finished, so the longest contains all the others.
func longestBacklog(marks []Bookmark) (longest *Backlog) {
	for _, mark := range marks {
		if mark.Backlog == nil {
			continue
		}
		if longest == nil || mark.Backlog.isLongerThan(longest) {
			longest = mark.Backlog
		}
	}
	return longest
}

// Validate returns an error if a saved read position refers to a file range that is missing from the checkpoint.
// maxLanes is the largest number of parallel readers that the stream has had.
func (st ResumeState) Validate(maxLanes int) error {
	for lane, marks := range st.ByLane(maxLanes) {
		// A Backlog lists ranges of files, and RangesLeft records how many of them are unfinished at a bookmark.
		savedRanges := len(marks.Backlog().Ranges)
		needsMissingRange := func(m Bookmark) bool { return m.RangesLeft > savedRanges }
		if slices.ContainsFunc(marks, needsMissingRange) {
			return fmt.Errorf("cannot resume the stream: the saved state is incomplete (the unread rows of parallel reader %d are not all listed); "+
				"load the states exactly as they were saved", lane)
		}
	}
	return nil
}
