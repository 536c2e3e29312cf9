package bookmark

import (
	"fmt"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
)

// This file merges the saved positions of all ranks, and decides whether they are sufficient to resume a stream.
//
// A stream is divided into lanes, which are independent sequences of rows. A cursor (the saved state of a run)
// has bookmarks for each lane. Each says where in the files a chunk of rows, called a section, starts.
//
// If the stream is unchanged, a lane without bookmarks can be replayed from row 0. After a change, such as a
// new transform, that is impossible. The lane must jump instead: it restarts with a backlog of the rows that
// its bookmarks list as undelivered. So a change requires complete bookmarks.
//
// A deal is one assignment of the files to the lanes. A run begins with deal 0, and each change of the number of
// lanes starts the next.
//
// A program can skip steps by raising the step number in a cursor. The rows of skipped steps count as used, although
// they were never delivered to training.

// Start holds everything from a cursor that one rank needs to resume one stream. The zero Start is the
// beginning of a run.
type Start struct {
	// Passed and Reached have a row number for each lane, computed from the cursor's step. The earlier steps
	// used all rows below Passed, and none from Reached on. The two differ if rows were used out of order, as
	// in a mixture. After rows 0 to 5 and 7, Passed is 6 and Reached is 8.
	Passed, Reached []int

	Deals int // the number of the current deal; the bookmarks may be from an older one (see [Start.Deal])

	Marks    []Bookmark // the bookmarks of all lanes, from all ranks in the cursor
	Coverage Coverage

	// The rank reads the lanes from FirstLane to EndLane-1.
	FirstLane, EndLane int
	// OwnOnly says that the rank needs no bookmarks of other lanes, as when it continues from its own
	// cursor in a new process.
	OwnOnly bool

	Skipped bool // steps were skipped after the bookmarks were saved: see RewindToBookmarks

	Changed      bool // the stream is known to have changed since the run began, so it can't be replayed
	AllowChanges bool // whether a lane may jump, rather than fail, if its bookmarks do not match or are missing
}

// Coverage says whether the bookmarks of a cursor account for all rows that were delivered. That matters
// only for a change: a jump that begins too early would repeat documents.
//
// It is derived from the counts that each rank saves beside its bookmarks: see package tally. If no flag
// is set, as for a cursor without counts, the bookmarks are compared with Start.Passed instead.
type Coverage struct {
	// Exact means that no delivered row lies beyond the bookmarks, so any used rows there are from skipped steps.
	// Exact is never set together with LacksRank or Stale.
	Exact bool
	// LacksRank says that the bookmarks of some rank are missing.
	LacksRank bool
	// Stale says that the bookmarks are from an earlier step than the cursor, because the process that
	// had the later ones has ended. The steps in between were delivered.
	Stale bool
	// Tolerance is how many rows Start.Passed may lie beyond a lane's bookmarks if they are not Exact. It is 0
	// unless the stream has changed before. A change can leave row numbers that are never requested, and so
	// never bookmarked.
	Tolerance int
}

// needs reports whether the rank must have the bookmarks of a lane after a change.
func (st Start) needs(lane int) bool { return !st.OwnOnly || st.Owns(lane) }

// Owns reports whether the rank reads a lane.
func (st Start) Owns(lane int) bool { return st.FirstLane <= lane && lane < st.EndLane }

// LacksNeededRank reports whether this rank needs the bookmarks of all ranks, and some are missing.
func (st Start) LacksNeededRank() bool { return st.Coverage.LacksRank && !st.OwnOnly }

// KnowsWindow reports whether a lane's bookmarks identify the shuffle window that it was reading.
func (st Start) KnowsWindow(lane int, marks List) bool {
	return st.Coverage.Exact || marks.Cover(st.Passed[lane], st.Coverage.Tolerance)
}

// Deal returns the oldest deal among the bookmarks, but at most limit. It is older than the current deal if the
// number of lanes has changed, but the lanes have not jumped yet.
func (st Start) Deal(limit int) int {
	oldest := limit
	for _, mark := range st.Marks {
		oldest = min(oldest, mark.Deal)
	}
	return oldest
}

// ByLane merges the bookmarks of all ranks into a list for each lane. It uses only the bookmarks of
// [Start.Deal]. Ranks that share a lane may have saved different ones, so these rules apply:
//
//   - Of two bookmarks for the same section, the one with the better record wins.
//   - A section's bookmark replaces a jump (a bookmark without rows) at the same row.
//   - A jump removes all bookmarks before it, since they describe rows from before the change.
//   - The longest backlog wins, and is attached to the lane's first bookmark.
func (st Start) ByLane(lanes int) []List {
	oldestDeal := st.Deal(math.MaxInt)
	isIgnored := func(m Bookmark) bool { return m.Deal != oldestDeal || m.Lane >= lanes }
	marks := slices.DeleteFunc(slices.Clone(st.Marks), isIgnored)
	all := make([]List, lanes)
	backlogs := make([]*Backlog, lanes)
	for _, mark := range marks {
		i, exists := all[mark.Lane].Search(mark.Before)
		if !exists || mark.supersedes(all[mark.Lane][i]) {
			all[mark.Lane] = all[mark.Lane].With(mark)
		}
		if mark.Backlog == nil {
			continue
		}
		if longest := backlogs[mark.Lane]; longest == nil || mark.Backlog.isLongerThan(longest) {
			backlogs[mark.Lane] = mark.Backlog
		}
	}
	for _, mark := range marks {
		if mark.IsJump() {
			all[mark.Lane] = slices.DeleteFunc(all[mark.Lane], func(m Bookmark) bool { return m.Before < mark.Before })
		}
	}
	for lane, backlog := range backlogs {
		if backlog != nil {
			all[lane][0].Backlog = backlog
		}
	}
	return all
}

// supersedes reports whether b should replace a bookmark that starts at the same row.
func (b Bookmark) supersedes(other Bookmark) bool {
	if b.IsJump() {
		return false
	}
	return !other.Record.isBetterThan(b.Record) // b wins a tie
}

// Validate fails if a bookmark points into a backlog that the cursor doesn't have. lanes is the highest
// number of lanes that the stream has had.
func (st Start) Validate(lanes int) error {
	for lane, marks := range st.ByLane(lanes) {
		if slices.ContainsFunc(marks, func(m Bookmark) bool { return !marks.Backlog().has(m.Position) }) {
			return fmt.Errorf("cannot resume the stream: the saved list of unread rows for lane (parallel reader) %d is missing or incomplete; "+
				"load the saved states without modifying them", lane)
		}
	}
	return nil
}

// IsRedealt reports whether the number of lanes has changed since the bookmarks were saved.
func (st Start) IsRedealt() bool {
	currentDeal := st.Deals
	savedDeal := st.Deal(currentDeal)
	return savedDeal < currentDeal
}

// RewindToBookmarks returns the Start with Passed and Reached as they were when the bookmarks were saved.
// They differ if a program has skipped steps by raising the step of a saved cursor.
//
// For example, a lane was saved at row 15, and the raised step puts it at row 50. No bookmark says where
// row 50 was in the files. So a jump must begin at row 15, and the skipped steps then drop rows 15 to 49
// of the changed stream.
//
// This method handles steps that were skipped after saving. [Start.Delivered] handles those skipped before.
func (st Start) RewindToBookmarks() Start {
	if st.Coverage.Stale { // the steps since the bookmarks were delivered, not skipped
		return st
	}
	if st.IsRedealt() { // the new lanes start at row 0, so any progress comes from skipped steps
		st.Skipped = slices.Max(st.Reached) > 0
		return st
	}
	st.Passed, st.Reached = slices.Clone(st.Passed), slices.Clone(st.Reached)
	for lane, marks := range st.ByLane(len(st.Passed)) {
		if len(marks) == 0 {
			continue
		}
		last := marks[len(marks)-1]
		// HasWindowEnd is true for an ordinary bookmark. It is false for a jump, and for any bookmark of v0.2.0.
		storesPassed := last.IsRecent || last.HasWindowEnd() // bookmarks of v0.2.0 do not
		stepWasRaised := storesPassed && st.Passed[lane] > last.Passed
		if !stepWasRaised {
			continue
		}
		st.Skipped = true
		if last.HasWindowEnd() { // false for a jump, which is not rewound
			st.Passed[lane] = last.Passed
			// Bookmarks do not store Reached, so cap it at the end of the last section, but not below Passed.
			maxReached := max(last.Passed, last.End())
			st.Reached[lane] = min(st.Reached[lane], maxReached)
		}
	}
	return st
}

// Delivered returns a lane's Passed and Reached without skipped rows. With exact coverage, all rows beyond
// the last bookmark must have been skipped, so it caps both numbers there. See [Start.RewindToBookmarks].
func (st Start) Delivered(lane int, marks List) (passed, reached int) {
	if !st.Coverage.Exact || len(marks) == 0 {
		return st.Passed[lane], st.Reached[lane]
	}
	last := marks[len(marks)-1]
	return min(st.Passed[lane], last.End()), min(st.Reached[lane], last.End())
}

// CanChange returns nil if the bookmarks are complete enough for every lane to jump exactly. Otherwise it
// returns an error that tells the user what to do.
func (st Start) CanChange() error {
	if st.Coverage.Exact {
		return nil
	}
	if st.LacksNeededRank() {
		return errNeedsAllRanks
	}
	if st.Coverage.Stale {
		return fault.Optionf("the stream positions in the saved state are out of date because the reader process had " +
			"already exited when the state was saved; resume without the change and apply it at a later checkpoint, " + allowChangesAdvice)
	}
	if st.IsRedealt() { // Passed describes the new lanes, so it cannot be compared with the bookmarks
		return nil
	}
	for lane, marks := range st.ByLane(len(st.Passed)) {
		if st.needs(lane) && !st.KnowsWindow(lane, marks) {
			return errNeedsAllRanks
		}
	}
	return nil
}

// CanGoOn returns nil if a stream that has changed earlier in the run can resume. Its lanes can't replay
// their rows from the start, so each lane that was read needs a bookmark.
func (st Start) CanGoOn() error {
	if st.IsRedealt() { // all lanes are about to jump
		return st.CanChange()
	}
	if st.LacksNeededRank() {
		return errNeedsAllRanks
	}
	if st.Coverage.Exact {
		return nil
	}
	for lane, marks := range st.ByLane(len(st.Passed)) {
		isMissing := st.needs(lane) && len(marks) == 0
		if isMissing && st.Reached[lane] > 0 {
			return errNeedsAllRanks
		}
	}
	return nil
}

var errNeedsAllRanks = fault.Optionf("the saved state does not contain all of the stream's read positions, " +
	"which is required to resume a stream that has changed; resume from the unmodified saved states of all ranks (if " +
	"you already do, run one step with the change before skipping any steps), " + allowChangesAdvice)

const allowChangesAdvice = "or set Config.AllowChanges to resume from an approximate position, which may repeat or skip documents"
