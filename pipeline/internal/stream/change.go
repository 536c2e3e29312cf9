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

// This file finds out whether a stream has changed since its bookmarks were saved, and makes the
// lanes jump that have. The package comment explains why.

// probedLanes is the number of lanes that every rank checks, whether it reads them or not.
const probedLanes = 8

// check is the search for a change after a resume. Resume creates it, the first reader begins it,
// and all readers wait for it. If it succeeds, it removes itself from the order. If it fails, it
// stays there with its error until Retry or Resume replaces it.
type check struct {
	start Start
	begun bool
	done  chan struct{}
	err   error // is set before done is closed
}

// Resume gives the lanes the bookmarks of a cursor. Call it after Arrange. It reads nothing: if the
// stream may have changed, the first request for a row begins the check.
func (s *Stream) Resume(st Start) {
	o := s.order.Load()
	mayDiffer := len(st.Marks) > 0 && (st.AllowChanges || slices.ContainsFunc(st.Marks, s.hasOtherLength))
	// A change may lie between the cursor and the sections that the lanes hold.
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

// findChanges makes the bookmarked sections of the probed lanes and of the rank's own lanes again.
// Those of its own lanes that differ jump.
func (s *Stream) findChanges(ctx context.Context, o *order, c *check) error {
	st := c.start
	marks := st.byLane(o.Lanes)
	differences := make([]*otherRowsError, o.Lanes)
	var probed []int
	group, comparing := errgroup.WithContext(ctx)
	for number, l := range o.lanes {
		isProbe := len(probed) < probedLanes && len(marks[number]) > 0 && st.knowsWindow(number, marks[number])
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

	// Bookmarks that aren't exact may lack a section of which some rows were delivered. That section
	// can't be compared, so its lane jumps if a probed lane differs. All ranks probe the same lanes,
	// so they decide alike.
	jumpUnknown := !st.Coverage.Exact && slices.ContainsFunc(probed, differs)
	jumps := make([]*Bookmark, o.Lanes)
	group, reading := errgroup.WithContext(ctx)
	for number := st.FirstLane; number < st.EndLane; number++ {
		if !differs(number) && (!jumpUnknown || marks[number].cover(st.Reached[number], 0)) {
			continue
		}
		group.Go(func() error {
			passed, reached := st.delivered(number, marks[number])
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

// applyJumps marks the stream as changed, and gives each lane its jump, if that isn't nil. It does
// nothing if another Resume has replaced the check.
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
		s.Options.Warn(fmt.Sprintf("%s gives other rows than before, since its transform, its packed length or a file has changed. "+
			"So that no document repeats, a lane leaves out the rest of its current window: at most one window for each of %d lanes. "+
			"In a mixture, or after a change of the global batch, some rows after it may be left out too. "+
			"If that window ends its pass, the next pass begins. From now on, a resume needs the saved positions of all ranks", s.name, o.Lanes))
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

// checkRepeatable makes a section that differs from its bookmark a second time, and fails if the
// two results differ too. The cause is then not a change, but a transform that remembers rows or
// doesn't use their seeds.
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

// nextWindowStart returns the target of a jump: the start of the first window from which none of
// the lane's rows before reached has come.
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
	// A bookmark in the short form doesn't say where its window ends, so that window is read again.
	// Such a cursor may also have delivered rows beyond its only bookmark. They are assumed to come
	// from sections with about as many rows as the bookmarked one, and their windows are left out too.
	windows, needed := 0, 0
	if beyond := reached - last.end(); beyond > 0 && last.length > 0 {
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

// skipWindow reads the window that begins at a position, and returns the position after it. length
// is the packed length before the change, on which the size of the window depends. If the window
// has fewer rows than needed, skipWindow skips the next one too.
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
	made Bookmark // of the new section; zero if the difference showed without making one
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
