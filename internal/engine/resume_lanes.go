package engine

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/internal/engine/bookmark"
	"github.com/shardfeed/shardfeed/internal/engine/tally"
	"github.com/shardfeed/shardfeed/sampler"
)

// This file decides where the lanes of a resumed stream continue. A lane is a sequence of the stream's files, and
// a bookmark is its saved position in them. The result is a bookmark.ResumeState for each stream.
//
// A stream has "changed" if its transform, files, packed length or number of lanes differ from earlier in the run.
// An unchanged stream needs no bookmarks, because it can be replayed from the beginning. A changed one does.
//
// Each rank saves only the bookmarks of its own lanes, and notices only the changes in those. A cursor (a saved state)
// may be from one rank, or joined from several. Besides the bookmarks, it has two lists of source IDs:
//
//   - Changed contains the streams that are known to have changed.
//   - PossiblyChanged contains the streams that may have changed unnoticed, in the lanes of other ranks. The list comes
//     only from a loaded cursor.

// restorePositions sets each stream's starting read position from the saved checkpoint, for a run that continues at
// resumeAt. Unless cfg.AllowChanges is set, it returns an error if a stream has changed and the checkpoint lacks its
// file positions.
func (s *streamPlan) restorePositions(saved streamCursor, resumeAt sampler.Cursor, isMidStep bool, cfg Config) error {
	s.loaded = saved.bookmarks
	if saved.coversAllRanks() { // every rank has reported its changes, so none can be unnoticed
		s.loaded.PossiblyChanged = nil
	}
	// By source ID and lane, the rows used so far. After rows 0 to 5 and 7, a lane has passed 6 rows and reached 8.
	passed := s.rank.Passed(resumeAt.Epoch, resumeAt.Step)
	reached := s.rank.Reached(resumeAt.Epoch, resumeAt.Step)
	ownOnly := saved.canIgnoreOtherRanks(cfg)
	s.starts = map[int]bookmark.ResumeState{}
	for _, component := range s.streams() {
		id := component.ID
		start := bookmark.ResumeState{
			Marks:            saved.bookmarks.ForSource(id),
			Coverage:         saved.bookmarkCoverage(id),
			Passed:           passed[id],
			Reached:          reached[id],
			IsMidStep:        isMidStep,
			LaneCountChanges: len(s.Sources[id].EarlierLanes),
			OwnLanesOnly:     ownOnly,
			AllowChanges:     cfg.AllowChanges,
		}
		start.FirstLane, start.EndLane = s.rank.LanesOf(id)
		if err := start.Validate(slices.Max(s.Sources[id].LaneCountHistory())); err != nil {
			return fmt.Errorf("sampler: the saved state is corrupt: %w", err)
		}
		start = start.RewindToBookmarks() // if the program skips steps by editing the cursor, go back to the saved rows
		start = s.withChangeStatus(id, start)
		s.starts[id] = start
		if err := s.checkBookmarks(id, start); err != nil {
			return fmt.Errorf("sampler: cannot resume %s: %w", component.Label(), err)
		}
	}
	return nil
}

// changedBeforeCheckpoint reports whether the loaded checkpoint marks the given stream as modified, for example by a
// new transform or a replaced file.
func (s *streamPlan) changedBeforeCheckpoint(sourceID int) bool {
	return slices.Contains(s.loaded.Changed, sourceID)
}

// withChangeStatus returns a copy of the resume state that records whether the given stream's files or settings have
// changed at any point in the training run.
func (s *streamPlan) withChangeStatus(sourceID int, state bookmark.ResumeState) bookmark.ResumeState {
	state.Changed = s.changedBeforeCheckpoint(sourceID) || s.Sources[sourceID].HasChanged()
	if s.changedBeforeCheckpoint(sourceID) {
		// A change can leave row numbers that are never requested, and so never bookmarked. So let a lane's bookmarks
		// lag behind its position by as many rows as may be delivered out of order, which reorderDistance estimates.
		state.Coverage.Tolerance = s.reorderDistance(sourceID, state)
	}
	return state
}

// checkBookmarks returns an error if the resume state lacks read positions (bookmarks) that the given stream needs.
// They are needed only if its files or transform may have changed; an unchanged stream can be replayed from the
// beginning instead.
func (s *streamPlan) checkBookmarks(sourceID int, state bookmark.ResumeState) error {
	continuesOwnRun := state.OwnLanesOnly // in a new reader process: see canIgnoreOtherRanks
	if continuesOwnRun || state.AllowChanges {
		return nil // missing bookmarks are acceptable
	}
	changedEarlier := s.changedBeforeCheckpoint(sourceID)
	changesNow := state.Changed && !changedEarlier
	possiblyChanged := s.loaded.PossiblyChanged // the streams that may have changed unnoticed, in other ranks' lanes
	mayHaveChangedEarlier := slices.Contains(possiblyChanged, sourceID)

	const hasChanged = "the stream has changed during this run"
	var reason string // why the bookmarks are required
	var err error
	switch {
	case changedEarlier:
		// A lane cannot replay its rows across that change, so each lane that was read needs a bookmark.
		reason = hasChanged
		err = state.CheckResumable()
	case changesNow:
		// To switch without repeating documents, the bookmarks must also account for every delivered row.
		reason = hasChanged
		err = state.CheckExactRestart()
	case mayHaveChangedEarlier:
		// Make the same check as for changedEarlier, but only of the lanes that this rank reads.
		reason = "the stream may have changed when the run was previously resumed"
		ownLanes := state
		ownLanes.OwnLanesOnly = true // on this copy, it only makes CheckResumable ignore the lanes of other ranks
		err = ownLanes.CheckResumable()
	}
	if err != nil {
		return fmt.Errorf("%s: %w", reason, err)
	}
	return nil
}

// Each rank saves its counts of delivered rows together with its bookmarks. The methods below use those counts to
// tell whose bookmarks a cursor has, and how recent they are.

// bookmarkCoverage describes how complete and up to date the checkpoint's read positions (bookmarks) are for the
// given stream.
func (c streamCursor) bookmarkCoverage(sourceID int) bookmark.Coverage {
	isIncomplete := func(rank tally.RankCounts) bool {
		return sourceID < len(rank.Counts) && rank.Counts[sourceID].Incomplete
	}
	return bookmark.Coverage{
		LacksRank: c.isMissingRanks(),
		Stale:     c.isStale(),
		Exact:     c.coversAllRanks() && !slices.ContainsFunc(c.counts, isIncomplete),
	}
}

// isMissingRanks reports whether the checkpoint is known to be missing the state of at least one rank.
func (c streamCursor) isMissingRanks() bool { return c.hasCounts() && c.counts.MissingRanks() != nil }

// isStale reports whether any rank's file positions were recorded at an earlier step than the one that c points to.
func (c streamCursor) isStale() bool {
	return slices.ContainsFunc(c.counts, func(rank tally.RankCounts) bool { return rank.Since != nil })
}

// coversAllRanks reports whether the checkpoint contains up-to-date file positions from every rank.
func (c streamCursor) coversAllRanks() bool {
	return c.hasCounts() && !c.isMissingRanks() && !c.isStale()
}

// canIgnoreOtherRanks reports whether this rank may resume without the other ranks' read positions. The checkpoint
// must be flagged to allow this, as it is when Python restarts one rank's reader process. If cfg.AllowChanges is set,
// the flag is ignored in a partial checkpoint saved by other ranks.
func (c streamCursor) canIgnoreOtherRanks(cfg Config) bool {
	isThisRank := func(rank tally.RankCounts) bool { return rank.Rank == cfg.Rank && rank.World == max(1, cfg.World) }
	isFromOtherRanks := c.isMissingRanks() && !slices.ContainsFunc(c.counts, isThisRank)
	if cfg.AllowChanges && isFromOtherRanks {
		return false
	}
	return c.bookmarks.OwnLanesOnly
}
