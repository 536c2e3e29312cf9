package bookmark

import (
	"fmt"
	"math"
	"slices"
)

// This file merges the bookmarks that all ranks have saved for a stream.
//
// A stream is read by parallel readers, called lanes. Each produces numbered rows in chunks called sections, and a
// bookmark says where in the files a section comes from. Several ranks may read the same lane.
//
// A run may resume with a change, such as a new transform or a different number of lanes. A lane then restarts, and
// first reads its Backlog of leftover input rows.

// Start holds everything from a saved state that one rank needs to resume one stream. The zero Start is the
// beginning of a run.
type Start struct {
	Marks    []Bookmark // the bookmarks of all lanes, from all ranks in the state
	Coverage Coverage   // whether any bookmarks are missing

	// Passed and Reached have a row number for each lane, computed from the saved step. The earlier steps
	// used all rows below Passed, and none from Reached on. The two differ if rows were used out of order, as
	// in a mixture. After rows 0 to 5 and 7, Passed is 6 and Reached is 8.
	Passed, Reached []int
	// SkippedSteps says that the program has skipped steps since the bookmarks were saved.
	SkippedSteps bool

	// The rank reads the lanes from FirstLane to EndLane-1.
	FirstLane, EndLane int
	// OwnOnly says that the rank needs no bookmarks of other lanes, as when it continues from its own
	// state in a new process.
	OwnOnly bool

	LaneChanges  int  // how often the number of lanes has changed during the run, including at this resume
	Changed      bool // whether the stream, such as its transform or a file, is known to have changed during the run
	AllowChanges bool // whether a lane may restart, rather than fail, if its bookmarks do not match or are missing
}

// Owns reports whether the rank reads a lane.
func (st Start) Owns(lane int) bool { return st.FirstLane <= lane && lane < st.EndLane }

// LaneCountChanged reports whether the number of lanes has changed since the bookmarks were saved.
func (st Start) LaneCountChanged() bool { return st.LaneChangesWhenSaved() < st.LaneChanges }

// LaneChangesWhenSaved returns how often the number of lanes had changed when the oldest bookmark was made.
// Without bookmarks, it returns LaneChanges.
func (st Start) LaneChangesWhenSaved() int { return min(st.LaneChanges, fewestLaneChanges(st.Marks)) }

// fewestLaneChanges returns the lowest Deal of the bookmarks, or math.MaxInt if there are none. Deal counts the
// changes of the number of lanes: if a run went from 8 lanes to 4, it is 0 for the 8 lanes, and 1 for the 4.
func fewestLaneChanges(marks []Bookmark) int {
	fewest := math.MaxInt
	for _, mark := range marks {
		fewest = min(fewest, mark.Deal)
	}
	return fewest
}

// ByLane merges the bookmarks of all ranks into one list for each lane. If some are from before a change of the
// number of lanes and some from after it, it uses only the earlier ones, to which the resume applies that change again.
func (st Start) ByLane(numLanes int) []List {
	fewestChanges := fewestLaneChanges(st.Marks)
	unmerged := make([][]Bookmark, numLanes)
	for _, mark := range st.Marks {
		if mark.Deal == fewestChanges && mark.Lane < numLanes {
			unmerged[mark.Lane] = append(unmerged[mark.Lane], mark)
		}
	}
	merged := make([]List, numLanes)
	for lane, marks := range unmerged {
		merged[lane] = mergeLaneBookmarks(marks)
	}
	return merged
}

// mergeLaneBookmarks combines the bookmarks that different ranks have saved for one lane.
func mergeLaneBookmarks(marks []Bookmark) (merged List) {
	for _, mark := range marks {
		if i, exists := merged.Search(mark.FirstRow); !exists || mark.supersedes(merged[i]) {
			merged = merged.With(mark)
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

// supersedes reports whether b should replace a bookmark that starts at the same row. It does if it has rows, and
// its Record (its list of undelivered input rows) is at least as recent and detailed.
func (b Bookmark) supersedes(other Bookmark) bool {
	return b.HasRows() && !other.Record.isBetterThan(b.Record)
}

// longestBacklog returns the longest Backlog of a lane's bookmarks, or nil if they have none. Each rank saves only
// the part of the backlog that it has not finished, so the longest one includes the others.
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

// Validate fails if a bookmark points to a part of a Backlog that the state doesn't have. maxLanes is the highest
// number of lanes that the stream has had.
func (st Start) Validate(maxLanes int) error {
	for lane, marks := range st.ByLane(maxLanes) {
		// A Backlog lists ranges of files, and RangesLeft says how many of them are unfinished at a bookmark.
		savedRanges := len(marks.Backlog().Ranges)
		needsMissingRange := func(m Bookmark) bool { return m.RangesLeft > savedRanges }
		if slices.ContainsFunc(marks, needsMissingRange) {
			return fmt.Errorf("cannot resume the stream: the saved state is incomplete (the unread rows of parallel reader %d are not all listed); "+
				"load the states exactly as they were saved", lane)
		}
	}
	return nil
}
