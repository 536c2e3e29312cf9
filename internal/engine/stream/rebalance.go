package stream

import (
	"cmp"
	"context"
	"slices"

	"github.com/shardfeed/shardfeed/internal/engine/bookmark"
)

// This file lets a run resume with a different number of lanes. A lane is one of a stream's parallel readers, and
// reads one group of files per pass.
//
// The new lanes cannot just begin their own groups of files, because they would repeat the rows that the old lanes have
// read in the current pass. So they first finish that pass, and any later one that an old lane has begun. Each new lane
// takes an equal part of the old lanes. From 2 lanes to 3:
//
//	old  |     0     |     1     |
//	new  |   0   |   1   |   2   |
//
// New lane 1 takes the last third of old lane 0's remaining work, and the first third of old lane 1's. So all new
// lanes reach the next pass at about the same time.
//
// The remaining work of a lane, old or new, is described by a restartPlan. It has a backlog of file ranges to read
// first, and the position backlog.Next, at which the lane's regular passes continue.

// rebalanceLanes resumes from a checkpoint that was saved with a different number of lanes (parallel readers). It
// divides the old lanes' unread rows among the new ones and restarts those that this rank reads.
func (s *Stream) rebalanceLanes(ctx context.Context, set *laneSet, check *changeCheck) error {
	state := check.state
	oldLanes, isApproximate, err := s.collectRemainingWork(ctx, set, state)
	if err != nil {
		return err
	}
	restarts := make([]*restartPlan, set.Lanes)
	for lane := state.FirstLane; lane < state.EndLane; lane++ {
		restarts[lane] = new(set.assignRemainingWork(oldLanes, lane))
	}
	if applied := set.applyRestarts(check, restarts); applied { // false if a later resume has superseded this one
		s.warnStreamChanged(state, restarts, resumeOutcome{isApproximate: isApproximate})
	}
	return nil
}

// collectRemainingWork returns what each lane (parallel reader) in the checkpoint had left to read, so that it can be
// redistributed. isApproximate reports whether any saved read positions were missing or outdated.
func (s *Stream) collectRemainingWork(ctx context.Context, set *laneSet, state bookmark.ResumeState) (_ []restartPlan, isApproximate bool, _ error) {
	// EarlierLanes lists the run's earlier numbers of lanes, oldest first.
	numOldLanes := set.EarlierLanes[state.SavedLaneCountIndex()]
	marks := state.ByLane(numOldLanes)
	estimateRestart := s.restartEstimator(ctx, set, marks)
	isApproximate = state.CheckExactRestart() != nil // CheckExactRestart fails if bookmarks are missing or out of date
	work := make([]restartPlan, numOldLanes)         // the zero plan is a lane at its start, with all its work remaining
	for lane := range work {
		if len(marks[lane]) > 0 {
			work[lane] = set.planExactRestart(numOldLanes, marks[lane])
			continue
		}
		// This lane has no bookmarks. If the state is known to be complete, that means it has delivered nothing.
		if state.Coverage.Exact {
			continue
		}
		// Otherwise its bookmarks may be missing, so estimate its position from the other lanes.
		isApproximate = true
		const firstRow = 0 // irrelevant here, since the new lanes number their own rows
		estimated, err := estimateRestart(lane, firstRow)
		if err != nil {
			return nil, false, err
		}
		if estimated != nil { // nil if no lane has made progress
			work[lane] = *estimated
		}
	}
	return work, isApproximate, nil
}

// assignRemainingWork redistributes unread rows when a run resumes with a different number of lanes (parallel readers).
// It returns a plan that gives the specified new lane an equal share of the rows that oldLanes left unread.
func (set *laneSet) assignRemainingWork(oldLanes []restartPlan, lane int) restartPlan {
	freshPass := firstUnstartedPass(oldLanes)
	work := restartPlan{backlog: bookmark.Backlog{Next: bookmark.Position{Pass: freshPass}}}
	// To keep the arithmetic in integers, divide the work into (old lanes) * (new lanes) units. From 2 lanes to 3,
	// there are 6 units. The old lanes cover [0, 3) and [3, 6), and the new lanes cover [0, 2), [2, 4) and [4, 6).
	oldWidth := set.Lanes     // all units, divided by the number of old lanes
	newWidth := len(oldLanes) // all units, divided by the number of new lanes
	first, end := lane*newWidth, (lane+1)*newWidth
	for oldLane := first / oldWidth; oldLane*oldWidth < end; oldLane++ {
		old := oldLanes[oldLane]
		part := overlap(oldLane*oldWidth, oldWidth, first, end) // the fraction of the old lane that this lane takes
		for _, r := range set.unreadRanges(oldLanes, oldLane, freshPass) {
			work.backlog.Ranges = append(work.backlog.Ranges, set.sliceFileRange(r, part)...)
		}
		work.skippedSteps = work.skippedSteps || old.skippedSteps // only for the warning about skipped training steps
		// The old lane's dropped documents must be counted once, so they go to the new lane that takes its first part.
		if part.first == 0 {
			work.totalDrops = work.totalDrops.Plus(old.totalDrops)
			work.newDrops = work.newDrops.Plus(old.newDrops) // the drops that this resume causes
		}
	}
	slices.SortStableFunc(work.backlog.Ranges, func(a, b bookmark.FileRange) int { return cmp.Compare(a.Pass, b.Pass) })
	return work
}

// firstUnstartedPass returns the number of the first pass over the files that no lane (parallel reader) had started at
// the checkpoint. oldLanes holds each lane's saved position.
func firstUnstartedPass(oldLanes []restartPlan) (pass int) {
	for _, old := range oldLanes {
		next := old.backlog.Next
		pass = max(pass, next.Pass)
		if isMidPass := next.File > 0 || next.Row > 0; isMidPass {
			pass = max(pass, next.Pass+1)
		}
	}
	return pass
}

// unreadRanges returns the file ranges that a lane (parallel reader) had left to read at the checkpoint, up to but not
// including pass number endPass. oldLanes holds each lane's saved position. Ranges left over from an earlier resume
// come first.
func (set *laneSet) unreadRanges(oldLanes []restartPlan, lane, endPass int) []bookmark.FileRange {
	backlog := oldLanes[lane].backlog
	ranges := slices.Clone(backlog.Ranges)
	for at := backlog.Next; at.Pass < endPass; at = at.NextPass() {
		r := set.fullPassRange(len(oldLanes), lane, at.Pass)
		r.From = at.WindowStart()
		ranges = append(ranges, r)
	}
	return ranges
}
