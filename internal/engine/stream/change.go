package stream

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine/bookmark"
)

// This file decides how each lane (one of a stream's parallel readers) continues when a run resumes, and the
// transform, the packed length or a file may have changed.
//
// The checkpoint contains bookmarks for each lane, with the position and the hash of its current rows. A lane that
// still produces those rows simply continues. Any other lane must restart: it continues from a position near its
// bookmarks and produces new rows. A restart is "exact" if it neither repeats nor skips input rows. For that purpose, a
// bookmark lists the input rows that have not been delivered yet.
//
// A rank compares its own lanes with their bookmarks. It also compares a few canary lanes, which are the same on every
// rank, so that the ranks can agree on whether the stream has changed.

// runChangeCheck verifies that a resumed stream still produces the rows recorded in its checkpoint, and restarts each
// lane (parallel reader) that does not. It returns an error if a restart is needed but not allowed.
func (s *Stream) runChangeCheck(ctx context.Context, set *laneSet, check *changeCheck) error {
	state := check.state // the loaded state
	if state.LaneCountChanged() {
		return s.rebalanceLanes(ctx, set, check)
	}
	compared, err := compareLanes(ctx, set, state)
	if err != nil {
		return err
	}
	lane, anyDiffers := compared.firstDifferingLane()
	outcome := resumeOutcome{rowsDiffer: anyDiffers}
	switch {
	case anyDiffers && state.IsMidStep:
		// The bookmarks cover the whole step, so a restarted lane has no rows for the step's remaining batches.
		return fault.Optionf("pipeline: stream %s produces different rows than before, but it cannot change in the middle of an "+
			"optimizer step; undo the change until that step is complete", s.name)
	case anyDiffers:
		// A restart is exact if the bookmarks are complete and up to date. Otherwise it is approximate, and
		// needs AllowChanges.
		coverageErr := state.CheckExactRestart() // nil if the bookmarks allow an exact restart
		if coverageErr != nil && !state.AllowChanges {
			return fmt.Errorf("pipeline: stream %s produces different rows than when the state was saved: %w", s.name, coverageErr)
		}
		if err := set.lanes[lane].checkDeterministic(ctx, compared.mismatches[lane]); err != nil {
			return err
		}
		outcome.isApproximate = coverageErr != nil
	case state.Changed:
		// Nothing differs now, but the stream changed at an earlier resume. Each lane that has delivered rows needs a
		// bookmark, or its position must be estimated. A rank that resumes from its own state (OwnLanesOnly) skips that
		// check.
		if !state.OwnLanesOnly {
			missingBookmarksErr := state.CheckResumable()
			outcome.isApproximate = missingBookmarksErr != nil
		}
	default: // the stream has never changed
		return nil
	}

	methods := chooseRestartMethods(state, compared, outcome.isApproximate)
	outcome.skipsWindows = slices.Contains(methods, atNextWindow)
	restarts, err := s.planRestarts(ctx, set, state, compared.marks, methods)
	if err != nil {
		return err
	}
	if set.applyRestarts(check, restarts) {
		s.warnStreamChanged(state, restarts, outcome)
	}
	return nil
}

// restartMethod specifies how to find the position at which reading continues when a stream has changed since its
// checkpoint.
type restartMethod int

const (
	noRestart         restartMethod = iota
	fromPendingInputs               // read only the undelivered input rows (restart.go)
	atNextWindow                    // skip the current window of shuffled rows, since the bookmarks have no pending input lists (migrate.go)
	fromEstimate                    // guess the position, since the lane's bookmarks are missing (estimate.go)
)

// chooseRestartMethods decides how each lane (parallel reader) resumes when the files or the transform have changed
// since the checkpoint. The result is indexed by lane; other ranks' lanes get noRestart. isApproximate indicates that
// the checkpoint is too incomplete for an exact resume.
func chooseRestartMethods(state bookmark.ResumeState, compared laneComparison, isApproximate bool) []restartMethod {
	// Rows that a lane delivered beyond its last bookmark have no hash to compare. If the state may have such rows,
	// assume that they differ whenever a canary lane does. This affects only lanes without pending input lists.
	bookmarksCoverAllRows := state.Coverage.Exact
	distrustUncomparedRows := !bookmarksCoverAllRows && slices.ContainsFunc(compared.canaryLanes, compared.differs)

	methods := make([]restartMethod, len(compared.marks))
	for lane := state.FirstLane; lane < state.EndLane; lane++ {
		marks := compared.marks[lane]
		deliveredEnd := state.Reached[lane] // the row after the highest delivered one
		bookmarksMissing := len(marks) == 0 && deliveredEnd > 0
		tracksInputs := laneTracksInputs(marks, state.Marks)
		const toleranceRows = 0
		hasUncomparedRows := !marks.Covers(deliveredEnd, toleranceRows)
		assumedToDiffer := distrustUncomparedRows && hasUncomparedRows
		switch {
		case bookmarksMissing && isApproximate:
			methods[lane] = fromEstimate
		case tracksInputs && compared.differs(lane):
			methods[lane] = fromPendingInputs
		case !tracksInputs && (compared.differs(lane) || assumedToDiffer):
			methods[lane] = atNextWindow
		}
	}
	return methods
}

// laneTracksInputs reports whether a lane's bookmarks (saved read positions) list their pending inputs. If
// laneMarks is empty, that is inferred from allMarks, which covers every lane of the stream.
func laneTracksInputs(laneMarks bookmark.List, allMarks []bookmark.Bookmark) bool {
	if len(laneMarks) > 0 {
		return laneMarks[len(laneMarks)-1].TracksInputs
	}
	return slices.ContainsFunc(allMarks, func(b bookmark.Bookmark) bool { return b.TracksInputs })
}

// planRestarts computes where each lane (parallel reader) resumes after the files or the transform have changed.
// marks[i] holds the saved read positions of lane i, and methods[i] says how to restart it. The result has one plan per
// lane, which is nil if no restart is needed.
func (s *Stream) planRestarts(
	ctx context.Context,
	set *laneSet,
	state bookmark.ResumeState,
	marks []bookmark.List,
	methods []restartMethod,
) ([]*restartPlan, error) {
	estimateRestart := s.restartEstimator(ctx, set, marks)
	restarts := make([]*restartPlan, set.Lanes)
	group, groupCtx := errgroup.WithContext(ctx)
	for lane, method := range methods {
		switch method {
		case fromPendingInputs:
			restarts[lane] = new(set.planExactRestart(set.Lanes, marks[lane]))
		case atNextWindow:
			group.Go(func() error { // this method may have to read the window
				r, err := set.lanes[lane].planWindowRestart(groupCtx, state, marks[lane])
				restarts[lane] = &r
				return err
			})
		case fromEstimate:
			firstUndeliveredRow := state.Passed[lane]
			r, err := estimateRestart(lane, firstUndeliveredRow)
			if err != nil {
				return nil, errors.Join(err, group.Wait())
			}
			restarts[lane] = r
		}
	}
	return restarts, group.Wait()
}

// applyRestarts moves each lane (parallel reader) to the position planned in restarts, skipping nil entries, and marks
// the stream as changed. It does nothing and returns false if the plans are stale, because another call to Resume has
// replaced the check that produced them.
func (set *laneSet) applyRestarts(check *changeCheck, restarts []*restartPlan) bool {
	set.checkMu.Lock()
	defer set.checkMu.Unlock()
	if set.check.Load() != check {
		return false
	}
	set.hasChanged.Store(true)
	for lane, r := range restarts {
		if r != nil {
			l := set.lanes[lane]
			l.replaceBookmarks(bookmark.List{r.toBookmark(l)})
		}
	}
	return true
}
