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

// This file detects whether the transform, the packed length or a file has changed since a cursor was
// saved. It makes the bookmarked sections again, and compares them with their bookmarks. A lane that
// differs can't continue with its old rows, so it jumps: see jump.go.

// probedLanes is the number of lanes that every rank checks, even if it doesn't read them. That lets a
// rank learn of a change that its own lanes don't show.
const probedLanes = 8

// check is the search for a change after a resume. Resume creates it, the first reader begins it,
// and all readers wait for it. If it succeeds, it removes itself from the order. If it fails, it
// stays there with its error until Retry or Resume replaces it.
type check struct {
	start bookmark.Start
	begun bool
	done  chan struct{}
	err   error // is set before done is closed
}

// Resume gives the lanes the bookmarks of a cursor. Call it after Arrange. It reads nothing: if the
// stream may have changed, the first request for a row begins the check.
func (s *Stream) Resume(st bookmark.Start) {
	o := s.order.Load()
	isRedealt := st.IsRedealt()
	// The lanes need a check if changes are allowed and there is an earlier change or a bookmark to compare.
	// They always need one if the number of lanes (isRedealt) or the packed length is new.
	mayDiffer := st.AllowChanges && (st.Changed || len(st.Marks) > 0) || isRedealt || slices.ContainsFunc(st.Marks, s.hasOtherLength)
	o.complete.Store(!st.Coverage.Stale && !st.LacksNeededRank())
	// After a change, the sections in memory and the cursor may number the rows differently. The lanes must
	// then forget their sections.
	wasChanged := o.changed.Swap(st.Changed)
	forget := wasChanged || st.Changed || mayDiffer && st.CanChange() == nil
	for number, marks := range st.ByLane(o.Lanes) {
		if isRedealt {
			marks = nil
		}
		if !st.Changed { // a bookmark without rows then only points to the lane's start
			marks = slices.DeleteFunc(marks, bookmark.Bookmark.IsJump)
		}
		o.lanes[number].remember(marks, forget)
	}
	o.checking.Lock()
	defer o.checking.Unlock()
	o.check.Store(nil)
	if mayDiffer {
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
	o.checking.Lock()
	defer o.checking.Unlock()
	c := o.check.Load()
	if c == nil || c.begun {
		return c
	}
	c.begun = true
	s.start(func() {
		defer close(c.done)
		if c.err = s.findChanges(s.ctx, o, c); c.err == nil {
			o.check.CompareAndSwap(c, nil)
		}
	})
	return c
}

// AwaitCheck waits until each lane has either matched its bookmarks or jumped. Call it for all
// streams before a step, even those of which the step has no row, so that no later cursor has
// bookmarks from before a change.
func (s *Stream) AwaitCheck(ctx context.Context) error {
	for c := s.beginCheck(); c != nil; c = s.beginCheck() {
		s.stall.begin()
		err := s.await(ctx, c.done)
		s.stall.end()
		if err != nil {
			return err
		}
		if c.err != nil && s.order.Load().check.Load() == c {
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
	if st.IsRedealt() {
		return s.changeLanes(ctx, o, c)
	}
	marks := st.ByLane(o.Lanes)
	differences, probed, err := s.compareLanes(ctx, o, st, marks)
	if err != nil {
		return err
	}
	differs := func(lane int) bool { return differences[lane] != nil }
	firstDiff := slices.IndexFunc(differences, func(d *otherRowsError) bool { return d != nil })
	// coverageErr is set if the cursor lacks bookmarks that this resume needs. A new change needs the current
	// window of every lane (CanChange). If no lane differs (firstDiff < 0) but the stream has changed earlier,
	// any bookmark of each lane is enough (CanGoOn).
	coverageErr := st.CanChange()
	switch {
	case firstDiff < 0 && !st.Changed:
		return nil
	case firstDiff < 0 && st.OwnOnly:
		coverageErr = nil
	case firstDiff < 0:
		coverageErr = st.CanGoOn()
	case coverageErr != nil && !st.AllowChanges:
		return fmt.Errorf("pipeline: stream %s produces different rows than when the state was saved: %w", s.name, coverageErr)
	default:
		if err := o.lanes[firstDiff].checkRepeatable(ctx, differences[firstDiff]); err != nil {
			return err
		}
	}
	estimateJump := s.estimating(ctx, o, marks)

	// Unless Coverage.Exact is set, a lane may have delivered rows beyond its last bookmark, and those can't be
	// compared. If an earlier release saved such a lane, it is assumed to have changed if any probed lane has.
	// All ranks probe the same lanes, so they decide alike.
	jumpUnknown := !st.Coverage.Exact && slices.ContainsFunc(probed, differs)
	jumps := make([]*jump, o.Lanes)
	isUnrecorded := false
	group, reading := errgroup.WithContext(ctx)
	for number := st.FirstLane; number < st.EndLane; number++ {
		laneMarks := marks[number]
		// isRecent says that the lane was saved by a release that stores records. For a lane without
		// bookmarks, the other lanes tell.
		isRecent := len(laneMarks) > 0 && laneMarks[len(laneMarks)-1].IsRecent || len(laneMarks) == 0 && slices.ContainsFunc(st.Marks, func(b bookmark.Bookmark) bool { return b.IsRecent })
		switch {
		case len(laneMarks) == 0 && coverageErr != nil && st.Reached[number] > 0:
			if jumps[number], err = estimateJump(number, st.Passed[number]); err != nil {
				return errors.Join(err, group.Wait())
			}
		case isRecent && differs(number):
			jumps[number] = new(o.jumpFrom(o.Lanes, laneMarks))
		case !isRecent && (differs(number) || jumpUnknown && !laneMarks.Cover(st.Reached[number], 0)):
			isUnrecorded = true
			group.Go(func() error {
				j, err := o.lanes[number].jumpWithoutRecords(reading, st, laneMarks)
				jumps[number] = &j
				return err
			})
		}
	}
	if err := group.Wait(); err != nil {
		return err
	}
	if s.applyJumps(o, c, jumps) {
		s.warnOfChange(st, jumps, change{isNew: firstDiff >= 0, isUnrecorded: isUnrecorded, isNearby: coverageErr != nil})
	}
	return nil
}

// compareLanes makes the bookmarked sections of the probed lanes and of the rank's own lanes again. It returns
// the first difference of each lane, and the probed lanes.
func (s *Stream) compareLanes(ctx context.Context, o *order, st bookmark.Start, marks []bookmark.List) (differences []*otherRowsError, probed []int, err error) {
	differences = make([]*otherRowsError, o.Lanes)
	isComparable := func(b bookmark.Bookmark) bool { return !b.IsJump() || !b.IsRecent }
	group, comparing := errgroup.WithContext(ctx)
	for number, l := range o.lanes {
		isProbe := len(probed) < probedLanes && slices.ContainsFunc(marks[number], isComparable) && st.KnowsWindow(number, marks[number])
		if isProbe {
			probed = append(probed, number)
		}
		if !isProbe && !st.Owns(number) {
			continue
		}
		group.Go(func() (err error) {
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
	o.checking.Lock()
	defer o.checking.Unlock()
	if o.check.Load() != c {
		return false
	}
	o.changed.Store(true)
	for number, j := range jumps {
		if l := o.lanes[number]; j != nil {
			l.remember(bookmark.List{j.bookmark(l)}, true)
		}
	}
	return true
}

// compare makes the sections of some bookmarks again. It returns the first difference, or nil.
func (l *lane) compare(ctx context.Context, marks bookmark.List) (*otherRowsError, error) {
	if !slices.ContainsFunc(marks, func(b bookmark.Bookmark) bool { return !b.IsJump() }) {
		return nil, nil
	}
	if slices.ContainsFunc(marks, l.stream.hasOtherLength) {
		return &otherRowsError{}, nil
	}
	for row := marks[0].Before; row <= marks[len(marks)-1].Before; {
		sec, err := l.awaitSection(ctx, row)
		if other, ok := errors.AsType[*otherRowsError](err); ok {
			return other, nil
		}
		if errors.Is(err, fault.ErrShortened) {
			return &otherRowsError{}, nil
		}
		if err != nil {
			return nil, err
		}
		row = sec.end()
		if mark, _ := marks.At(row - 1); mark.Before > sec.before { // the boundaries of the sections have moved
			return &otherRowsError{}, nil
		}
	}
	return nil, nil
}

// hasOtherLength reports whether a bookmark was saved with a different packed length.
func (s *Stream) hasOtherLength(b bookmark.Bookmark) bool {
	return !b.IsJump() && b.Length != s.length()
}

// checkRepeatable tells a changed transform from a nondeterministic one. It makes the differing section a
// second time, and fails if the two new results disagree. The transform then keeps state between calls or
// ignores the rows' seeds, and a jump wouldn't help.
func (l *lane) checkRepeatable(ctx context.Context, firstDiff *otherRowsError) error {
	if firstDiff.made == (bookmark.Bookmark{}) {
		return nil
	}
	l.forgetFailure()
	_, err := l.awaitSection(ctx, firstDiff.made.Before)
	second, ok := errors.AsType[*otherRowsError](err)
	if !ok && err != nil {
		return err
	}
	if ok && second.made.Agrees(firstDiff.made) {
		return nil
	}
	return fault.Optionf("pipeline: cannot resume exactly because transform %s is not deterministic: "+
		"it returned different results for the same rows of %s; make the transform stateless, "+
		"and seed any random number generator with the row's seed", l.stream.Name, l.stream.name)
}

// otherRowsError reports a section that differs from its bookmark.
type otherRowsError struct {
	made bookmark.Bookmark // describes the new section; zero if the difference showed without making one
	err  error
}

func (e *otherRowsError) Error() string { return e.err.Error() }
func (e *otherRowsError) Unwrap() error { return e.err }

// otherRows returns the error for a section that differs from its bookmark.
func (s *Stream) otherRows(sec *laneSection, made bookmark.Bookmark) error {
	const advice = "if the change is intended, set Config.AllowChanges and resume from the states that all ranks saved " +
		"at the end of an optimizer step"
	if s.Transform == nil {
		return &otherRowsError{made, fault.Optionf("pipeline: the rows in the shuffle window starting at row %d of "+
			"file %s have changed since they were last read; restore the original file and read options; %s",
			sec.Row, sec.file, advice)}
	}
	return &otherRowsError{made, fault.Optionf("pipeline: cannot resume exactly because the output of transform %s has "+
		"changed for the shuffle window starting at row %d of file %s; restore the original transform and file, "+
		"and seed any random number generator with the row's seed; %s", s.Name, sec.Row, sec.file, advice)}
}
