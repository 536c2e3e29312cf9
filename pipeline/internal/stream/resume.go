package stream

import (
	"context"
	"slices"

	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
)

// This file loads a saved state into the lanes, which are the parallel readers of a stream. The state has bookmarks
// for each lane. A bookmark says where in the files a chunk of rows (a section) comes from, and has its hash.
//
// If the transform or a file may have changed, a background check must finish before any row is read. This file
// starts the check and waits for it. The check itself is in change.go. A lane that no longer matches its bookmarks
// is restarted: it reads on from a position near them, and produces new rows.

// Resume gives the lanes the bookmarks of a saved state. Call it after Arrange has created the lanes.
// Resume reads nothing: if a check is needed, the first request for a row begins it.
func (s *Stream) Resume(state bookmark.Start) {
	set := s.laneSet.Load()
	needsCheck := s.needsChangeCheck(state)
	hasLatestBookmarks := !state.Coverage.Stale
	set.loadedAllBookmarks.Store(hasLatestBookmarks && !state.LacksNeededRank())

	// A lane normally keeps the rows and bookmarks that it has in memory. A restart renumbers the rows, so the lane
	// discards both if this process or the saved run has restarted, or if the check is able to restart it now.
	changedInSavedRun := state.Changed
	changedInThisProcess := set.hasChanged.Swap(changedInSavedRun)
	hasRestarted := changedInThisProcess || changedInSavedRun
	mayRestart := needsCheck && state.CanChange() == nil // CanChange returns an error if documents could be repeated
	for number, marks := range usableBookmarks(state, set.Lanes) {
		if hasRestarted || mayRestart {
			set.lanes[number].replaceBookmarks(marks)
		} else {
			set.lanes[number].mergeBookmarks(marks)
		}
	}

	set.checkMu.Lock()
	defer set.checkMu.Unlock()
	set.check.Store(nil)
	if needsCheck {
		set.check.Store(newChangeCheck(state))
	}
}

// needsChangeCheck reports whether the lane count or the packed length has changed, or the user allows other changes.
func (s *Stream) needsChangeCheck(state bookmark.Start) bool {
	if state.LaneCountChanged() || slices.ContainsFunc(state.Marks, s.packedLengthDiffers) {
		return true
	}
	hasHistory := state.Changed || len(state.Marks) > 0 // otherwise there is nothing to compare the stream with
	return state.AllowChanges && hasHistory
}

// usableBookmarks returns the bookmarks from which each lane can start reading.
func usableBookmarks(state bookmark.Start, numLanes int) []bookmark.List {
	if state.LaneCountChanged() { // the bookmarks belong to the old lanes, and only the check uses them
		return make([]bookmark.List, numLanes)
	}
	byLane := state.ByLane(numLanes)
	// A bookmark without rows says where a lane has restarted, so only a changed stream needs such bookmarks.
	if !state.Changed {
		for lane, marks := range byLane {
			byLane[lane] = slices.DeleteFunc(marks, func(b bookmark.Bookmark) bool { return !b.HasRows() })
		}
	}
	return byLane
}

// replaceBookmarks discards everything that the lane has in memory, and gives it new bookmarks.
func (l *lane) replaceBookmarks(marks bookmark.List) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stopSession()
	l.marks = slices.Clone(marks)
	l.backlog = marks.Backlog()
}

// mergeBookmarks adds bookmarks to those that the lane already has.
func (l *lane) mergeBookmarks(marks bookmark.List) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, mark := range marks {
		if i, exists := l.marks.Search(mark.FirstRow); exists {
			own := l.marks[i]
			if !own.Agrees(mark) {
				l.stopSession() // discard the buffered section, so that it is produced again and compared with mark
			} else if own.Contents != nil {
				continue // the lane's own bookmark is more detailed
			}
		}
		l.marks = l.marks.With(mark)
	}
}

// Changed reports whether the stream is known to have changed since the run began.
func (s *Stream) Changed() bool { return s.laneSet.Load().hasChanged.Load() }

// changeCheck is the state of the check for changes. Resume stores it in laneSet.check. If the check succeeds, it
// removes itself. If it fails, it stays there with its error until Retry or Resume replaces it.
type changeCheck struct {
	state   bookmark.Start
	started bool
	done    chan struct{}
	err     error // set before done is closed
}

func newChangeCheck(state bookmark.Start) *changeCheck {
	return &changeCheck{state: state, done: make(chan struct{})}
}

// IsUnchecked reports whether the check has yet to succeed, so that lanes may still restart. A state that is saved
// meanwhile must copy the loaded bookmarks unchanged, so that resuming from it gives the same restarts.
func (s *Stream) IsUnchecked() bool { return s.laneSet.Load().check.Load() != nil }

// AwaitCheck waits until each lane has either matched its bookmarks or restarted. Before a step, call it for
// every stream, even if the step reads nothing from it. Otherwise a state that is saved later could contain
// bookmarks from before a change.
func (s *Stream) AwaitCheck(ctx context.Context) error {
	for check := s.startChangeCheck(); check != nil; check = s.startChangeCheck() {
		s.stall.begin()
		err := s.await(ctx, check.done)
		s.stall.end()
		if err != nil {
			return err
		}
		isCurrent := s.laneSet.Load().check.Load() == check // false if Retry or Resume has replaced the check
		if check.err != nil && isCurrent {
			return check.err
		}
	}
	return nil
}

// startChangeCheck begins the check unless it has begun, and returns it. It returns nil if there is none to wait for.
func (s *Stream) startChangeCheck() *changeCheck {
	set := s.laneSet.Load()
	if set.check.Load() == nil { // the usual case needs no lock
		return nil
	}
	set.checkMu.Lock()
	defer set.checkMu.Unlock()
	check := set.check.Load()
	if check == nil || check.started {
		return check
	}
	check.started = true
	s.goUnlessClosed(func() {
		defer close(check.done)
		if check.err = s.runChangeCheck(s.ctx, set, check); check.err == nil {
			set.check.CompareAndSwap(check, nil)
		}
	})
	return check
}

// resetFailedChangeCheck lets a check that has failed begin again.
func (set *laneSet) resetFailedChangeCheck() {
	check := set.check.Load()
	if check == nil {
		return
	}
	select {
	case <-check.done: // it has failed, since a successful check removes itself
		set.check.CompareAndSwap(check, newChangeCheck(check.state))
	default: // it has not finished
	}
}
