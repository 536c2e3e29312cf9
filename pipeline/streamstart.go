package pipeline

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
	"github.com/shardfeed/shardfeed/pipeline/internal/tally"
	"github.com/shardfeed/shardfeed/sampler"
)

// This file decides where the lanes of a resumed stream continue. A lane is a sequence of the stream's files, and
// a bookmark is its saved position in them. The result is a bookmark.Start for each stream.
//
// A stream has "changed" if its transform, files, packed length or number of lanes differ from earlier in the run.
// An unchanged stream needs no bookmarks, because it can be replayed from the beginning. A changed one does.
//
// Each rank saves only the bookmarks of its own lanes, and notices only the changes in those. A cursor (a saved state)
// may be from one rank, or joined from several. Besides the bookmarks, it has two lists of source IDs:
//
//   - Changed has the streams that are known to have changed.
//   - Allowed has the streams that may have changed unnoticed, in the lanes of other ranks. Older releases listed a
//     stream there when a resume allowed changes.

// restorePositions sets s.starts from a saved cursor, and keeps the cursor's bookmarks and lists in s.loaded. at is the
// step at which the run continues. Without Config.AllowChanges, it fails if a changed stream lacks bookmarks.
func (s *streamPlan) restorePositions(saved streamCursor, resumeAt sampler.Cursor, cfg Config) error {
	s.loaded = saved.bookmarks
	if saved.coversAllRanks() { // every rank has reported its changes, so none can be unnoticed
		s.loaded.Allowed = nil
	}
	// By source ID and lane, the rows used so far. After rows 0 to 5 and 7, a lane has passed 6 rows and reached 8.
	passed := s.rank.Passed(resumeAt.Epoch, resumeAt.Step)
	reached := s.rank.Reached(resumeAt.Epoch, resumeAt.Step)
	ownOnly := saved.canIgnoreOtherRanks(cfg)
	s.starts = map[int]bookmark.Start{}
	for _, component := range s.streams() {
		id := component.ID
		start := bookmark.Start{
			Marks:        saved.bookmarks.Of(id),
			Coverage:     saved.coverage(id),
			Passed:       passed[id],
			Reached:      reached[id],
			LaneChanges:  len(s.Sources[id].EarlierLanes),
			OwnOnly:      ownOnly,
			AllowChanges: cfg.AllowChanges,
		}
		start.FirstLane, start.EndLane = s.rank.LanesOf(id)
		if err := start.Validate(slices.Max(s.Sources[id].AllLanes())); err != nil {
			return fmt.Errorf("sampler: the saved state is corrupt: %w", err)
		}
		start = start.RewindToBookmarks() // if the program skips steps by editing the cursor, go back to the saved rows
		start = s.markChanges(id, start)
		s.starts[id] = start
		if err := s.checkBookmarks(id, start); err != nil {
			return fmt.Errorf("sampler: cannot resume %s: %w", component.Label(), err)
		}
	}
	return nil
}

// hasRecordedChange reports whether the stream with the given ID changed at an earlier resume.
func (s *streamPlan) hasRecordedChange(sourceID int) bool {
	return slices.Contains(s.loaded.Changed, sourceID)
}

// markChanges returns start, marked as changed if the stream with the given ID has changed now or earlier.
func (s *streamPlan) markChanges(sourceID int, start bookmark.Start) bookmark.Start {
	start.Changed = s.hasRecordedChange(sourceID) || s.Sources[sourceID].HasChanged()
	if s.hasRecordedChange(sourceID) {
		// A change can leave row numbers that are never requested, and so never bookmarked. So let a lane's bookmarks
		// lag behind its position by as many rows as may be delivered out of order, which slotDrift estimates.
		start.Coverage.Tolerance = s.reorderDistance(sourceID, start)
	}
	return start
}

// checkBookmarks fails if bookmarks that the stream with the given ID requires are missing.
func (s *streamPlan) checkBookmarks(sourceID int, start bookmark.Start) error {
	continuesOwnRun := start.OwnOnly // in a new reader process: see canIgnoreOtherRanks
	if continuesOwnRun || start.AllowChanges {
		return nil // missing bookmarks are acceptable
	}
	changedEarlier := s.hasRecordedChange(sourceID)
	changesNow := start.Changed && !changedEarlier
	possiblyChanged := s.loaded.Allowed // the streams that may have changed unnoticed, in other ranks' lanes
	mayHaveChangedEarlier := slices.Contains(possiblyChanged, sourceID)

	const hasChanged = "the stream has changed during this run"
	var reason string // why the bookmarks are required
	var err error
	switch {
	case changedEarlier:
		// A lane cannot replay its rows across that change, so each lane that was read needs a bookmark.
		reason = hasChanged
		err = start.CanGoOn()
	case changesNow:
		// To switch without repeating documents, the bookmarks must also account for every delivered row.
		reason = hasChanged
		err = start.CanChange()
	case mayHaveChangedEarlier:
		// Make the same check as for changedEarlier, but only of the lanes that this rank reads.
		reason = "the stream may have changed when the run was previously resumed"
		ownLanes := start
		ownLanes.OwnOnly = true // on this copy, it only makes CanGoOn ignore the lanes of other ranks
		err = ownLanes.CanGoOn()
	}
	if err != nil {
		return fmt.Errorf("%s: %w", reason, err)
	}
	return nil
}

// Each rank saves its counts of delivered rows together with its bookmarks. The methods below use those counts to
// tell whose bookmarks a cursor has, and how recent they are.

// coverage returns how completely the bookmarks account for the rows delivered from the source with the given ID.
func (c streamCursor) coverage(sourceID int) bookmark.Coverage {
	isIncomplete := func(rank tally.RankCounts) bool { return sourceID < len(rank.Counts) && rank.Counts[sourceID].Lost }
	return bookmark.Coverage{
		LacksRank: c.isMissingRanks(),
		Stale:     c.isStale(),
		Exact:     c.coversAllRanks() && !slices.ContainsFunc(c.counts, isIncomplete),
	}
}

// isMissingRanks reports whether the cursor is known to lack the bookmarks of some rank.
func (c streamCursor) isMissingRanks() bool { return c.hasCounts() && c.counts.MissingRanks() != nil }

// isStale reports whether some rank's bookmarks are older than the cursor's position. Only such a rank has Since set.
func (c streamCursor) isStale() bool {
	return slices.ContainsFunc(c.counts, func(rank tally.RankCounts) bool { return rank.Since != nil })
}

// coversAllRanks reports whether the cursor has up-to-date bookmarks from every rank.
func (c streamCursor) coversAllRanks() bool {
	return c.hasCounts() && !c.isMissingRanks() && !c.isStale()
}

// canIgnoreOtherRanks reports whether this rank can do without the bookmarks of other ranks' lanes. Python
// requests that (c.marks.OwnOnly) when a rank continues from its own cursor in a new reader process. With
// Config.AllowChanges, the request is ignored if the cursor turns out to be from other ranks.
func (c streamCursor) canIgnoreOtherRanks(cfg Config) bool {
	isThisRank := func(rank tally.RankCounts) bool { return rank.Rank == cfg.Rank && rank.World == max(1, cfg.World) }
	isFromOtherRanks := c.isMissingRanks() && !slices.ContainsFunc(c.counts, isThisRank)
	if cfg.AllowChanges && isFromOtherRanks {
		return false
	}
	return c.bookmarks.OwnOnly
}
