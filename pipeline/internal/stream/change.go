package stream

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/shardfeed/shardfeed/internal/fault"
)

// A run may go on with another transform, another packed length or a replaced file. Nothing tells of
// a new transform but its results, so a resume that allows changes first makes the bookmarked sections
// again. A lane whose sections agree with their bookmarks goes on exactly.
//
// In any other lane, nobody can tell which documents of the current window have come. So the lane is
// jump: it leaves out the rest of that window, and its next row is the first of the next window. The
// jump depends only on the bookmarks, so ranks that share a lane agree on it.
//
// Replaying a changed stream from its start would give other rows than the run has had. So from then on
// each lane needs a bookmark, and the state says so. A rank also checks a few lanes that it doesn't
// read, so that it learns of a change that its own lanes don't show. If there are more lanes, its state
// says that one may have been jump.

// probedLanes is the number of lanes that every rank checks.
const probedLanes = 8

// Start says where a run goes on. The zero Start is the beginning.
type Start struct {
	Marks []Bookmark
	// All rows of a lane before Passed have come, and none from Reached on.
	Passed, Reached []int
	// Exact says that each row that has come is in a section of Marks, or before it. The others up to
	// Reached were skipped. Otherwise, Slack rows may have come without a bookmark: those between
	// Passed and Reached of a jump, which get new documents although they won't come again.
	Exact        bool
	Slack        int
	Partial      bool // the cursor is known to lack a rank
	Stale        bool // the bookmarks are older than the cursor, since their process has ended
	First, End   int  // of the rank's own lanes
	OwnOnly      bool // the rank continues itself, so it needs no bookmarks of other lanes
	AllowChanges bool
	Changed      bool // since the run began
}

// needs reports whether the rank must have the bookmarks of a lane after a change.
func (st Start) needs(lane int) bool { return !st.OwnOnly || st.owns(lane) }

func (st Start) owns(lane int) bool { return st.First <= lane && lane < st.End }

// byLane returns the bookmarks of each lane. A jump replaces those before it.
func (st Start) byLane(lanes int) []bookmarks {
	all := make([]bookmarks, lanes)
	for _, mark := range st.Marks {
		if _, taken := all[mark.lane].search(mark.before); !taken || !mark.isJump() {
			all[mark.lane] = all[mark.lane].with(mark)
		}
	}
	for _, mark := range st.Marks {
		if mark.isJump() {
			all[mark.lane] = slices.DeleteFunc(all[mark.lane], func(m Bookmark) bool { return m.before < mark.before })
		}
	}
	return all
}

// BeforeSkip returns the Start as it was when the bookmarks were saved. A jump belongs there, so that
// steps which were skipped since then leave out new rows.
func (st Start) BeforeSkip() Start {
	if st.Stale {
		return st
	}
	st.Passed, st.Reached = slices.Clone(st.Passed), slices.Clone(st.Reached)
	for lane, marks := range st.byLane(len(st.Passed)) {
		if len(marks) == 0 {
			continue
		}
		last := marks[len(marks)-1]
		if last.until != (fileRow{}) && last.passed < st.Passed[lane] {
			st.Passed[lane] = last.passed
			st.Reached[lane] = min(st.Reached[lane], max(last.passed, last.before+last.rows))
		}
	}
	return st
}

// given returns Passed and Reached of a lane, without rows that were skipped after its bookmarks.
func (st Start) given(lane int, marks bookmarks) (passed, reached int) {
	if !st.Exact || len(marks) == 0 {
		return st.Passed[lane], st.Reached[lane]
	}
	last := marks[len(marks)-1]
	return min(st.Passed[lane], last.before+last.rows), min(st.Reached[lane], last.before+last.rows)
}

// CanChange fails unless the bookmarks tell which window each lane has reached.
func (st Start) CanChange() error {
	if st.Exact {
		return nil
	}
	if st.Partial && !st.OwnOnly {
		return errNeedsAllRanks
	}
	if st.Stale {
		return errors.New("its saved position has the bookmarks of an earlier step, since their process had ended: go on without the change, and make it from a later position")
	}
	for lane, marks := range st.byLane(len(st.Passed)) {
		if st.needs(lane) && !marks.cover(st.Passed[lane], st.Slack) {
			return errNeedsAllRanks
		}
	}
	return nil
}

// CanGoOn fails unless each lane that was read has a bookmark, as a changed stream needs.
func (st Start) CanGoOn() error {
	if st.Partial && !st.OwnOnly {
		return errNeedsAllRanks
	}
	for lane, marks := range st.byLane(len(st.Passed)) {
		if st.needs(lane) && len(marks) == 0 && st.Reached[lane] > 0 && !st.Exact {
			return errNeedsAllRanks
		}
	}
	return nil
}

var errNeedsAllRanks = fault.Optionf("its earlier rows can't be made again after a change, and the saved position doesn't tell where each lane is: resume from the saved positions of all ranks, as they were saved. If they are, take a step with the change before you skip any")

// LeavesUnchecked reports whether another rank may jump a lane without this rank learning of it.
func (st Start) LeavesUnchecked() bool {
	others := len(st.Passed) - (st.End - st.First)
	return st.AllowChanges && len(st.Marks) > 0 && others > 0 && len(st.Passed) > probedLanes && !st.Partial
}

// check is the search for a change after a resume. Readers wait for it.
type check struct {
	start Start
	begun bool
	done  chan struct{}
	err   error // is set before done is closed
}

// Resume gives the lanes the bookmarks of a saved position. Call it after Arrange.
func (s *Stream) Resume(st Start) {
	o := s.order.Load()
	mayDiffer := len(st.Marks) > 0 && (st.AllowChanges || slices.ContainsFunc(st.Marks, s.hasOtherLength))
	// What the lanes have made so far may be from the other side of a change.
	wasChanged := o.changed.Swap(st.Changed)
	forget := wasChanged || st.Changed || mayDiffer && st.CanChange() == nil
	for number, marks := range st.byLane(o.Lanes) {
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

// beginCheck returns the check that readers have to wait for, or nil.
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

// AwaitCheck waits until the lanes are known to go on, or are jump. Call it for all streams before a
// step, so that no later state has bookmarks from before a change.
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

// findChanges makes the bookmarked sections again, and jumps the rank's lanes where they differ.
func (s *Stream) findChanges(ctx context.Context, o *order, c *check) error {
	st := c.start
	marks := st.byLane(o.Lanes)
	differences := make([]*otherRowsError, o.Lanes)
	var probed []int
	group, comparing := errgroup.WithContext(ctx)
	for number, l := range o.lanes {
		isProbe := len(probed) < probedLanes && len(marks[number]) > 0 && (st.Exact || marks[number].cover(st.Passed[number], st.Slack))
		if isProbe {
			probed = append(probed, number)
		}
		if !isProbe && !st.owns(number) {
			continue
		}
		group.Go(func() (err error) {
			differences[number], err = l.compare(comparing, marks[number].current(st.Passed[number], st.Reached[number], st.Changed))
			if !st.owns(number) {
				l.pause()
			}
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	differs := func(lane int) bool { return differences[lane] != nil }
	first := slices.IndexFunc(differences, func(d *otherRowsError) bool { return d != nil })
	if first < 0 {
		return nil
	}
	if err := st.CanChange(); err != nil {
		return fmt.Errorf("pipeline: %s gives other rows than before, but %w", s.name, err)
	}
	if err := o.lanes[first].checkRepeatable(ctx, differences[first]); err != nil {
		return err
	}

	// A section that was begun but has no bookmark can't be compared. All ranks know what the probes show.
	jumpUnknown := !st.Exact && slices.ContainsFunc(probed, differs)
	jumps := make([]*Bookmark, o.Lanes)
	group, reading := errgroup.WithContext(ctx)
	for number := st.First; number < st.End; number++ {
		if !differs(number) && (!jumpUnknown || marks[number].cover(st.Reached[number], 0)) {
			continue
		}
		group.Go(func() error {
			passed, reached := st.given(number, marks[number])
			next, err := o.lanes[number].nextWindowStart(reading, marks[number], reached)
			jumps[number] = &Bookmark{lane: number, readPosition: next, before: passed}
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	s.applyJumps(o, c, jumps)
	return nil
}

// jump lets some lanes go on from other places, unless another Resume has come since the check began.
func (s *Stream) applyJumps(o *order, c *check, jumps []*Bookmark) {
	o.checking.Lock()
	current := o.check.Load() == c
	if current {
		o.changed.Store(true)
		for number, mark := range jumps {
			if mark != nil {
				o.lanes[number].remember(bookmarks{*mark}, true)
			}
		}
	}
	o.checking.Unlock()
	if current {
		s.Options.Warn(fmt.Sprintf("%s gives other rows than before, since its transform, its packed length or a file has changed. So that no document repeats, a lane leaves out the rest of its current window: at most one window for each of %d lanes. If that window ends its pass, the next pass begins. From now on, a resume needs the saved positions of all ranks", s.name, o.Lanes))
	}
}

// compare makes the sections of some bookmarks again. It returns the first difference, or nil.
func (l *lane) compare(ctx context.Context, marks bookmarks) (*otherRowsError, error) {
	if !slices.ContainsFunc(marks, func(b Bookmark) bool { return !b.isJump() }) {
		return nil, nil
	}
	if slices.ContainsFunc(marks, l.stream.hasOtherLength) {
		return &otherRowsError{}, nil
	}
	for row := marks[0].before; row <= marks[len(marks)-1].before; {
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
		if mark, _ := marks.at(row - 1); mark.before > sec.before { // a section without a bookmark has another number of rows
			return &otherRowsError{}, nil
		}
	}
	return nil, nil
}

func (s *Stream) hasOtherLength(b Bookmark) bool { return !b.isJump() && b.length != s.length() }

// checkRepeatable makes a section that differs from its bookmark once more. If it differs from itself
// too, that is no change, but a transform that remembers rows or draws other random numbers.
func (l *lane) checkRepeatable(ctx context.Context, first *otherRowsError) error {
	if first.made == (Bookmark{}) {
		return nil
	}
	l.forgetFailure()
	_, err := l.awaitSection(ctx, first.made.before)
	second, ok := errors.AsType[*otherRowsError](err)
	if !ok && err != nil {
		return err
	}
	if ok && second.made == first.made {
		return nil
	}
	return fault.Optionf("pipeline: the transform %s gives other rows each time that it gets the same ones from %s, so the run can't go on exactly: it must not remember rows, and must draw random numbers only from the seed of a row", l.stream.Name, l.stream.name)
}

// nextWindowStart returns where the window begins that follows the first reached rows of the lane.
func (l *lane) nextWindowStart(ctx context.Context, marks bookmarks, reached int) (readPosition, error) {
	last, ok := marks.at(reached - 1)
	if !ok && len(marks) > 0 { // nothing has come since a jump
		return marks[0].readPosition, nil
	}
	if !ok {
		return l.skipWindow(ctx, readPosition{}, l.stream.length(), 0)
	}
	if last.isJump() {
		return last.readPosition, nil
	}
	// States of the first format don't say where a window ends, nor from which sections the rows beyond
	// their bookmark have come. Those sections have about as many rows as that one.
	windows, needed := 0, 0
	if beyond := reached - last.before - last.rows; beyond > 0 && last.length > 0 {
		windows = 1 + beyond*5/4/last.rows
	} else if beyond > 0 {
		needed = last.offset + 1024 // an unpacked window has many sections
	}
	next := readPosition{pass: last.pass, file: last.until.file, row: last.until.row}
	var err error
	if last.until == (fileRow{}) || needed > 0 {
		next, err = l.skipWindow(ctx, last.readPosition, last.length, needed)
	}
	for ; windows > 0 && err == nil; windows-- {
		next, err = l.skipWindow(ctx, next, last.length, 0)
	}
	return next, err
}

// skipWindow returns the place after the window that begins at one, as it was for a packed length.
// If that has fewer rows than needed, it skips the next one too.
func (l *lane) skipWindow(ctx context.Context, from readPosition, length, needed int) (readPosition, error) {
	for lastPass := from.pass + l.order.Lanes; from.pass <= lastPass; from = (readPosition{pass: from.pass + 1}) {
		files := l.order.filesOf(l.number, from.pass)
		scanner := l.stream.files.Scan(ctx, files[min(from.file, len(files)):], from.row, l.stream.windowLimit(length))
		read, err := scanner.Next()
		scanner.Close()
		switch {
		case err == io.EOF:
			continue
		case errors.Is(err, fault.ErrShortened):
			return readPosition{pass: from.pass, file: from.file + 1}, nil
		case err != nil:
			return from, err
		}
		until, rows := endOf(read, from.file), read.Len()
		_ = read.Close() // it was only read
		next := readPosition{pass: from.pass, file: until.file, row: until.row}
		if rows < needed {
			return l.skipWindow(ctx, next, length, 0)
		}
		return next, nil
	}
	return from, nil
}

// otherRowsError reports a section that differs from its bookmark.
type otherRowsError struct {
	made Bookmark // of the new section; zero if none was needed to tell
	err  error
}

func (e *otherRowsError) Error() string { return e.err.Error() }
func (e *otherRowsError) Unwrap() error { return e.err }

// otherRows returns the error for a section that differs from its bookmark.
func (s *Stream) otherRows(sec *laneSection, made Bookmark) error {
	const goOn = "To go on with a change, resume from the saved positions of all ranks, with Config.AllowChanges"
	where := fmt.Sprintf("the window from row %d of %s", sec.row, sec.file)
	if s.Transform == nil {
		return &otherRowsError{made, fault.Optionf("pipeline: %s has other rows than before: restore the file and the options for reading it. %s", where, goOn)}
	}
	return &otherRowsError{made, fault.Optionf("pipeline: the transform %s has given other rows than before for %s, so the run can't go on exactly: restore the function and the file, and draw random numbers only from the seed of a row. %s", s.Name, where, goOn)}
}
