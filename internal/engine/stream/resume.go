package stream

import (
	"context"
	"slices"

	"github.com/shardfeed/shardfeed/internal/engine/bookmark"
)

// This file loads a checkpoint into the lanes, which are the parallel readers of a stream. A checkpoint has bookmarks
// for each lane. A bookmark records where in the files a chunk of rows comes from and stores its hash.
//
// If the transform or a file may have changed, a background check must finish before any row is read. This file starts
// the check and waits for it. The check itself is in change.go. A lane that no longer matches its bookmarks is
// restarted: it continues from a position near them and produces new rows.

// Resume restores the stream's read positions from a checkpoint. It must be called after ConfigureLanes. Resume reads
// no data; if the stream must be checked for changes, the first request for a row starts the check.
func (s *Stream) Resume(state bookmark.ResumeState) {
	set := s.laneSet.Load()
	needsCheck := s.needsChangeCheck(state)
	hasLatestBookmarks := !state.Coverage.Stale
	set.loadedAllBookmarks.Store(hasLatestBookmarks && !state.IsMissingBookmarks())

	// A lane normally keeps the rows and bookmarks that it has in memory. A restart renumbers the rows, so the lane
	// discards both if this process or the saved run has restarted, or if the check is able to restart it now.
	changedInSavedRun := state.Changed
	changedInThisProcess := set.hasChanged.Swap(changedInSavedRun)
	hasRestarted := changedInThisProcess || changedInSavedRun
	mayRestart := needsCheck && state.CheckExactRestart() == nil // no documents would be repeated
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

// needsChangeCheck reports whether a resumed stream must be compared with its checkpoint before any row is read. That
// is necessary if the number of parallel readers or the packed row length has changed, or if the user has set
// Config.AllowChanges.
func (s *Stream) needsChangeCheck(state bookmark.ResumeState) bool {
	if state.LaneCountChanged() || slices.ContainsFunc(state.Marks, s.packedLengthDiffers) {
		return true
	}
	hasHistory := state.Changed || len(state.Marks) > 0 // otherwise there is nothing to compare the stream with
	return state.AllowChanges && hasHistory
}

// usableBookmarks returns, for each lane, the positions in the checkpoint from which it can resume reading. All lists
// are empty if the lane count has changed.
func usableBookmarks(state bookmark.ResumeState, numLanes int) []bookmark.List {
	if state.LaneCountChanged() { // the bookmarks belong to the old lanes, and only the check uses them
		return make([]bookmark.List, numLanes)
	}
	byLane := state.ByLane(numLanes)
	// A bookmark without rows records where a lane has restarted, so only a changed stream needs such bookmarks.
	if !state.Changed {
		for lane, marks := range byLane {
			byLane[lane] = slices.DeleteFunc(marks, func(b bookmark.Bookmark) bool { return !b.HasRows() })
		}
	}
	return byLane
}

// replaceBookmarks discards l's buffered rows and replaces its saved read positions with marks.
func (l *lane) replaceBookmarks(marks bookmark.List) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stopSession()
	l.marks = slices.Clone(marks)
	l.backlog = marks.Backlog()
}

// mergeBookmarks adds marks to l's saved read positions. If one conflicts with an existing entry, the buffered rows are
// discarded so that they are regenerated and verified.
func (l *lane) mergeBookmarks(marks bookmark.List) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, mark := range marks {
		if i, exists := l.marks.Search(mark.FirstRow); exists {
			own := l.marks[i]
			if !own.Matches(mark) {
				l.stopSession() // discard the buffered chunk, so that it is produced again and compared with mark
			} else if own.Contents != nil {
				continue // the lane's own bookmark is more detailed
			}
		}
		l.marks = l.marks.Insert(mark)
	}
}

// Changed reports whether the stream's transform, files or settings are known to have changed since the run began.
func (s *Stream) Changed() bool { return s.laneSet.Load().hasChanged.Load() }

// changeCheck tracks the background job that compares a resumed stream with its checkpoint. It is stored in
// laneSet.check and removed on success. A failed check stays there until Retry or Resume replaces it.
type changeCheck struct {
	state   bookmark.ResumeState
	started bool
	done    chan struct{}
	err     error // set before done is closed
}

func newChangeCheck(state bookmark.ResumeState) *changeCheck {
	return &changeCheck{state: state, done: make(chan struct{})}
}

// IsChangeCheckPending reports whether a resumed stream has yet to be successfully compared with its checkpoint. A
// checkpoint saved in the meantime must copy the loaded read positions unchanged, so that it resumes in the same way.
func (s *Stream) IsChangeCheckPending() bool { return s.laneSet.Load().check.Load() != nil }

// AwaitChangeCheck waits until a resumed stream has been compared with its checkpoint and repositioned if necessary.
// Call it on every stream before a step, even one that the step does not read; otherwise a later checkpoint could
// contain outdated read positions.
func (s *Stream) AwaitChangeCheck(ctx context.Context) error {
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

// startChangeCheck starts comparing a resumed stream with its checkpoint in the background, unless that has already
// started. It returns the check to wait for, or nil if none is pending.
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

// resetFailedChangeCheck allows the comparison of a resumed stream with its checkpoint to run again if it ended with an
// error.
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
