package stream

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
)

// This file detects whether the transform, the packed length or a file has changed since a cursor (the saved
// state of a run) was saved.
//
// A stream is divided into lanes, and each lane produces its rows in chunks called sections. For each current
// section, the cursor has a bookmark with its position and hash. To detect a change, the lane produces those
// sections again and compares the hashes. A lane that differs cannot continue with its old rows. Instead it
// jumps: it restarts from the input rows that the bookmarks' records list as undelivered (see jump.go).

// probedLanes is the number of lanes that every rank checks, even if it doesn't read them. That lets a
// rank learn of a change that its own lanes don't show.
const probedLanes = 8

// check is the search for a change after a resume. Resume creates it, and stores it in Stream.order, the state
// that all lanes share. The first reader begins it, and all readers wait for it. If it succeeds, it removes
// itself. If it fails, it stays there with its error until Retry or Resume replaces it.
type check struct {
	start bookmark.Start
	begun bool
	done  chan struct{}
	err   error // set before done is closed
}

// Resume gives the lanes the bookmarks of a cursor. Call it after Arrange. It reads nothing: if the
// stream may have changed, the first request for a row begins the check.
func (s *Stream) Resume(st bookmark.Start) {
	o := s.order.Load()
	lanesDiffer := st.IsRedealt()
	lengthDiffers := slices.ContainsFunc(st.Marks, s.hasDifferentLength)
	hasHistory := st.Changed || len(st.Marks) > 0 // st.Changed refers to a change before the cursor was saved
	rowsMayDiffer := st.AllowChanges && hasHistory
	needsCheck := lanesDiffer || lengthDiffers || rowsMayDiffer

	coversAllRanksAndSteps := !st.Coverage.Stale && !st.LacksNeededRank()
	o.complete.Store(coversAllRanksAndSteps)

	// The lanes normally keep the sections that they have in memory. But a jump renumbers the rows, so they forget
	// them if there may have been a jump in this process or in the saved run, or if the check may cause one.
	changedInMemory := o.changed.Swap(st.Changed)
	forget := changedInMemory || st.Changed
	if needsCheck && !forget {
		forget = st.CanChange() == nil // nil means that the bookmarks are complete enough for an exact jump
	}
	for number, marks := range st.ByLane(o.Lanes) {
		if lanesDiffer { // the bookmarks belong to the old lanes, and only the check uses them
			marks = nil
		}
		if !st.Changed { // a bookmark without rows then only points to the lane's start
			marks = slices.DeleteFunc(marks, bookmark.Bookmark.IsJump)
		}
		o.lanes[number].remember(marks, forget)
	}
	o.checkMu.Lock()
	defer o.checkMu.Unlock()
	o.check.Store(nil)
	if needsCheck {
		o.check.Store(&check{start: st, done: make(chan struct{})})
	}
}

// Changed reports whether the stream is known to have changed since the run began.
func (s *Stream) Changed() bool { return s.order.Load().changed.Load() }

// IsUnchecked reports whether the check after Resume has yet to succeed, so that lanes may still jump. A
// cursor that is saved meanwhile must copy the loaded bookmarks unchanged, because records with another
// level of detail could give a different jump.
func (s *Stream) IsUnchecked() bool { return s.order.Load().check.Load() != nil }

// beginCheck begins the check if necessary, and returns it. It returns nil if readers need not
// wait.
func (s *Stream) beginCheck() *check {
	o := s.order.Load()
	if o.check.Load() == nil {
		return nil
	}
	o.checkMu.Lock()
	defer o.checkMu.Unlock()
	c := o.check.Load()
	if c == nil || c.begun {
		return c
	}
	c.begun = true
	s.goUnlessClosed(func() {
		defer close(c.done)
		if c.err = s.findChanges(s.ctx, o, c); c.err == nil {
			o.check.CompareAndSwap(c, nil)
		}
	})
	return c
}

// AwaitCheck waits until each lane has either matched its bookmarks or jumped. Before a step, call it for
// every stream, even if the step reads nothing from it. Otherwise a later cursor could contain bookmarks from
// before a change.
func (s *Stream) AwaitCheck(ctx context.Context) error {
	for c := s.beginCheck(); c != nil; c = s.beginCheck() {
		s.stall.begin()
		err := s.await(ctx, c.done)
		s.stall.end()
		if err != nil {
			return err
		}
		isCurrent := s.order.Load().check.Load() == c // false if Retry or Resume has replaced the check
		if c.err != nil && isCurrent {
			return c.err
		}
	}
	return nil
}

// retryCheck lets a check that has failed begin again.
func (o *order) retryCheck() {
	c := o.check.Load()
	if c == nil {
		return
	}
	select {
	case <-c.done:
		o.check.CompareAndSwap(c, &check{start: c.start, done: make(chan struct{})})
	default:
	}
}

// findChanges runs a check. It compares the lanes with their bookmarks, and fails if they differ and may
// not jump. Otherwise, each lane of this rank continues in one of four ways:
//
//   - If it agrees with its bookmarks, it continues exactly.
//   - If it differs, it jumps to the pending rows that its records list (jump.go).
//   - If it differs and an earlier release saved it, it jumps to the next window (unrecorded.go).
//   - If its bookmarks are missing, it jumps to an estimate (estimate.go).
func (s *Stream) findChanges(ctx context.Context, o *order, c *check) error {
	st := c.start
	if st.IsRedealt() { // the number of lanes has changed, so all lanes jump
		return s.changeLanes(ctx, o, c)
	}
	marks := st.ByLane(o.Lanes)
	differences, probed, err := s.compareLanes(ctx, o, st, marks)
	if err != nil {
		return err
	}
	firstDiff := slices.IndexFunc(differences, func(d *mismatchError) bool { return d != nil })
	anyDiffers := firstDiff >= 0

	// coverageErr is set if the cursor is missing bookmarks that this resume needs. That is fatal only if a lane
	// differs and changes are not allowed. Otherwise the resume continues, but is approximate.
	var coverageErr error
	switch {
	case anyDiffers: // a jump requires up-to-date bookmarks
		coverageErr = st.CanChange()
		if coverageErr != nil && !st.AllowChanges {
			return fmt.Errorf("pipeline: stream %s produces different rows than when the state was saved: %w", s.name, coverageErr)
		}
		if err := o.lanes[firstDiff].checkDeterministic(ctx, differences[firstDiff]); err != nil {
			return err
		}
	case !st.Changed: // the stream has never changed
		return nil
	case st.OwnOnly: // the rank resumes from its own cursor, and needs no other bookmarks
	default: // the stream changed at an earlier resume, so any bookmark for each lane is enough
		coverageErr = st.CanGoOn()
	}

	found := findings{marks: marks, differences: differences, probed: probed, isIncomplete: coverageErr != nil}
	jumps, isUnrecorded, err := s.planJumps(ctx, o, st, found)
	if err != nil {
		return err
	}
	if s.applyJumps(o, c, jumps) {
		s.warnOfChange(st, jumps, change{isNew: anyDiffers, isUnrecorded: isUnrecorded, isApproximate: found.isIncomplete})
	}
	return nil
}

// findings is the outcome of comparing the lanes with their bookmarks.
type findings struct {
	marks        []bookmark.List  // the bookmarks of each lane
	differences  []*mismatchError // the first difference of each lane, or nil
	probed       []int            // the lanes that every rank has compared
	isIncomplete bool             // whether the cursor is missing bookmarks that this resume needs
}

// planJumps returns the jump of each of this rank's lanes, or nil for a lane that needs none. isUnrecorded
// reports whether a lane jumps that an earlier release saved without records.
func (s *Stream) planJumps(ctx context.Context, o *order, st bookmark.Start, found findings) (_ []*jump, isUnrecorded bool, err error) {
	differs := func(lane int) bool { return found.differences[lane] != nil }
	estimateJump := s.jumpEstimator(ctx, o, found.marks)

	// A lane normally jumps only if it differs from its bookmarks. But unless Coverage.Exact is set, it may have
	// delivered rows beyond its last bookmark, and a change in those cannot be seen. If such a lane was saved without
	// records, it jumps whenever a probed lane differs. All ranks probe the same lanes, so they decide alike.
	suspectUncomparedRows := !st.Coverage.Exact && slices.ContainsFunc(found.probed, differs)
	jumps := make([]*jump, o.Lanes)
	group, reading := errgroup.WithContext(ctx)
	for number := st.FirstLane; number < st.EndLane; number++ {
		laneMarks := found.marks[number]
		hasRecords := savedWithRecords(laneMarks, st.Marks)
		hasDeliveredRows := st.Reached[number] > 0
		bookmarksMissing := len(laneMarks) == 0 && hasDeliveredRows
		hasUncomparedRows := !laneMarks.Cover(st.Reached[number], 0)
		assumedChanged := suspectUncomparedRows && hasUncomparedRows
		switch {
		case bookmarksMissing && found.isIncomplete:
			if jumps[number], err = estimateJump(number, st.Passed[number]); err != nil {
				return nil, false, errors.Join(err, group.Wait())
			}
		case hasRecords && differs(number):
			jumps[number] = new(o.jumpFrom(o.Lanes, laneMarks))
		case !hasRecords && (differs(number) || assumedChanged):
			isUnrecorded = true
			group.Go(func() error {
				j, err := o.lanes[number].jumpWithoutRecords(reading, st, laneMarks)
				jumps[number] = &j
				return err
			})
		}
	}
	return jumps, isUnrecorded, group.Wait()
}

// savedWithRecords reports whether a lane was saved by a release that stores records. If the lane has no
// bookmarks, it goes by those of the other lanes.
func savedWithRecords(laneMarks bookmark.List, allMarks []bookmark.Bookmark) bool {
	if len(laneMarks) > 0 {
		return laneMarks[len(laneMarks)-1].IsRecent
	}
	return slices.ContainsFunc(allMarks, func(b bookmark.Bookmark) bool { return b.IsRecent })
}

// compareLanes makes the bookmarked sections of the probed lanes and of the rank's own lanes again. It returns
// the first difference of each lane, and the probed lanes.
func (s *Stream) compareLanes(ctx context.Context, o *order, st bookmark.Start, marks []bookmark.List) (differences []*mismatchError, probed []int, err error) {
	differences = make([]*mismatchError, o.Lanes)
	// A lane can be probed if its bookmarks show where it was reading, and one of them has rows to compare (is not
	// a jump). Any bookmark in the format of an earlier release (not IsRecent) also qualifies.
	isComparable := func(b bookmark.Bookmark) bool { return !b.IsJump() || !b.IsRecent }
	canCompare := func(lane int) bool {
		return slices.ContainsFunc(marks[lane], isComparable) && st.KnowsWindow(lane, marks[lane])
	}
	group, comparing := errgroup.WithContext(ctx)
	for number, l := range o.lanes {
		isProbe := len(probed) < probedLanes && canCompare(number)
		if isProbe {
			probed = append(probed, number)
		}
		if !isProbe && !st.Owns(number) {
			continue
		}
		group.Go(func() (err error) {
			// Of the sections that were being delivered, compare those that every cursor stores.
			current := marks[number].Current(st.Passed[number], st.Reached[number], st.Changed)
			differences[number], err = l.compare(comparing, current.Essential())
			if !st.Owns(number) {
				l.pause()
			}
			return err
		})
	}
	return differences, probed, group.Wait()
}

// applyJumps marks the stream as changed, and applies each jump that isn't nil to its lane. If another
// Resume has replaced the check meanwhile, it does nothing and returns false.
func (s *Stream) applyJumps(o *order, c *check, jumps []*jump) bool {
	o.checkMu.Lock()
	defer o.checkMu.Unlock()
	if o.check.Load() != c {
		return false
	}
	o.changed.Store(true)
	const forget = true // the sections in memory are from before the jump
	for number, j := range jumps {
		if j != nil {
			l := o.lanes[number]
			l.remember(bookmark.List{j.bookmark(l)}, forget)
		}
	}
	return true
}

// compare makes the sections of some bookmarks again. It returns the first difference, or nil.
func (l *lane) compare(ctx context.Context, marks bookmark.List) (*mismatchError, error) {
	hasRows := func(b bookmark.Bookmark) bool { return !b.IsJump() }
	if !slices.ContainsFunc(marks, hasRows) {
		return nil, nil
	}
	if slices.ContainsFunc(marks, l.stream.hasDifferentLength) {
		return &mismatchError{}, nil
	}
	// Requesting a row makes the lane produce its section. That fails if the section differs from its bookmark.
	for row := marks[0].Before; row <= marks[len(marks)-1].Before; {
		sec, err := l.awaitSection(ctx, row)
		if other, ok := errors.AsType[*mismatchError](err); ok {
			return other, nil
		}
		if errors.Is(err, fault.ErrShortened) { // the file now ends before the bookmark
			return &mismatchError{}, nil
		}
		if err != nil {
			return nil, err
		}
		row = sec.end()
		// Bookmarks begin where sections do (Before and before are their first rows). If the bookmark for this
		// section's last row begins later than the section, the boundaries of the sections have moved.
		if mark, _ := marks.At(row - 1); mark.Before > sec.before {
			return &mismatchError{}, nil
		}
	}
	return nil, nil
}

// hasDifferentLength reports whether a bookmark was saved with a different packed length.
func (s *Stream) hasDifferentLength(b bookmark.Bookmark) bool {
	return !b.IsJump() && b.Length != s.packedLength()
}

// checkDeterministic distinguishes a changed transform from a nondeterministic one. It produces the differing
// section a second time, and fails if the two new results disagree. The transform is then stateful or ignores
// the rows' seeds, and a jump would not help.
func (l *lane) checkDeterministic(ctx context.Context, firstDiff *mismatchError) error {
	if firstDiff.made == (bookmark.Bookmark{}) { // no section was produced, so there is nothing to repeat
		return nil
	}
	l.forgetFailure()
	_, err := l.awaitSection(ctx, firstDiff.made.Before)
	if secondDiff, differsAgain := errors.AsType[*mismatchError](err); differsAgain {
		if secondDiff.made.Agrees(firstDiff.made) {
			return nil
		}
	} else if err != nil {
		return err
	}
	// The second result differs from the first: it either matches the bookmark, or is a third version.
	return fault.Optionf("pipeline: cannot resume exactly because transform %s is not deterministic: "+
		"it returned different results for the same rows of %s; make the transform stateless, "+
		"and seed any random number generator with the row's seed", l.stream.Name, l.stream.name)
}

// mismatchError reports a section that differs from its bookmark.
type mismatchError struct {
	made bookmark.Bookmark // describes the new section; zero if the difference showed without making one
	err  error
}

func (e *mismatchError) Error() string { return e.err.Error() }
func (e *mismatchError) Unwrap() error { return e.err }

// newMismatchError returns the error for a section that differs from its bookmark.
func (s *Stream) newMismatchError(sec *laneSection, made bookmark.Bookmark) error {
	const advice = "if the change is intended, set Config.AllowChanges and resume from the states that all ranks saved " +
		"at the end of an optimizer step"
	if s.Transform == nil {
		return &mismatchError{made, fault.Optionf("pipeline: the rows in the shuffle window starting at row %d of "+
			"file %s have changed since they were last read; restore the original file and read options; %s",
			sec.Row, sec.file, advice)}
	}
	return &mismatchError{made, fault.Optionf("pipeline: cannot resume exactly because the output of transform %s has "+
		"changed for the shuffle window starting at row %d of file %s. Restore the original transform and file, "+
		"and seed any random number generator with the row's seed; %s", s.Name, sec.Row, sec.file, advice)}
}
