package stream

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sort"
	"sync"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
)

// lane is one of the independent, endless sequences of rows that a stream is divided into. It is the buffer
// between a background producer (produce.go) and the readers, which are the goroutines that build batches.
//
// Readers request rows by number. The producer adds rows in chunks called sections. For each section, the lane
// keeps a bookmark with its position in the files and its hash, so that it can later seek back to that
// section.
//
// Both sections and bookmarks are located by the number of rows before them. For rows 10 to 19, section.before
// and Bookmark.Before are 10, and marks.At(15) returns that bookmark.
type lane struct {
	stream *Stream
	order  *order // the settings and state that all lanes of the stream share
	number int

	mu      sync.Mutex
	marks   bookmark.List
	backlog bookmark.Backlog // leftover rows to read first after a resume with a change; usually empty
	session *readSession     // nil while the lane is idle
	waiting []int            // the rows that readers wait for
	changed chan struct{}    // closed and replaced to wake those readers
	retired bool             // whether a new sampling order has replaced the lane
}

// readSession is one sequential reading of a lane, starting at a bookmark. Seeking replaces it with a new
// session. It buffers the sections around the rows that are being read. The lane's mutex guards the fields.
type readSession struct {
	cancel context.CancelFunc
	wake   chan struct{} // tells the producer that another section may be needed

	sections   []*laneSection // the buffered sections, in order
	first, end int            // the buffered rows are first to end-1
	err        error          // the error that stopped the producer, if any

	firstRequested int // the row whose request started the session
	maxRequested   int // the highest row requested so far
	inFlight       int // the number of sections that are being produced
	totalSections  int // the number of sections produced so far
	totalRows      int // the number of rows in those sections
}

var errRetired = errors.New("pipeline: Resume changed the sampling order while an iteration was in progress; start a new iteration")

// want requests a row. It returns the section that has the row, or nil if that isn't ready.
func (l *lane) want(row int) *laneSection {
	l.mu.Lock()
	defer l.mu.Unlock()
	session := l.request(row)
	if row < session.end {
		return session.sectionWith(row)
	}
	return nil
}

// request returns a read session that has a row or will reach it, and starts one if necessary. The
// caller holds the mutex.
func (l *lane) request(row int) *readSession {
	session := l.session
	if l.needsRestart(row) {
		session = l.restart(row)
	}
	if row > session.maxRequested {
		session.maxRequested = row
		l.evict()
		l.wakeProducer()
	}
	return session
}

// needsRestart reports whether a request for row requires a new session.
func (l *lane) needsRestart(row int) bool {
	if l.session == nil || row < l.session.first {
		return true
	}
	return row >= l.session.end && l.shouldSeek(row)
}

// shouldSeek reports whether a new read session would reach a row sooner, because there is a bookmark
// between the current read session and the row. It is false while a reader waits for a row before
// that bookmark, or the two readers would keep restarting each other's read session.
func (l *lane) shouldSeek(row int) bool {
	mark, _ := l.marks.At(row)
	isBeforeMark := func(waitingRow int) bool { return waitingRow < mark.Before }
	return mark.Before > l.session.end && !slices.ContainsFunc(l.waiting, isBeforeMark)
}

// restart replaces the read session by one that begins at the last bookmark at or before a row, or
// else at row 0. If the lane can't make the row, the new read session has only an error.
func (l *lane) restart(row int) *readSession {
	l.stop()
	from, foundBookmark := l.marks.At(row)
	ctx, cancel := context.WithCancel(l.stream.ctx)
	session := &readSession{
		cancel:         cancel,
		wake:           make(chan struct{}, 1),
		first:          from.Before,
		end:            from.Before,
		firstRequested: row,
		maxRequested:   row,
	}
	l.session = session
	if l.retired {
		session.err = errRetired
		return session
	}
	// A row before all bookmarks can only be reached by replaying from row 0. If the stream has changed during
	// the run, a replay would produce different rows.
	startsMidway := len(l.marks) > 0 && l.marks[0].Before > 0
	needsReplay := !foundBookmark && startsMidway
	if needsReplay && l.order.changed.Load() {
		session.err = fault.Optionf("pipeline: cannot rewind stream %s to a step before the loaded checkpoint because its files, transform or "+
			"settings have changed; load an earlier state, and use the transform and files that it was saved with",
			l.stream.name)
		return session
	}
	backlog := l.backlog
	l.stream.goUnlessClosed(func() { l.produce(ctx, session, from, backlog) })
	return session
}

// stop cancels the read session, and drops its sections. The caller holds the mutex.
func (l *lane) stop() {
	if l.session != nil {
		l.session.cancel()
		l.session = nil
		l.notify()
	}
}

// notify wakes all waiting readers. The caller holds the mutex.
func (l *lane) notify() {
	close(l.changed)
	l.changed = make(chan struct{})
}

// retire stops the lane permanently. Its readers get errRetired.
func (l *lane) retire() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.retired = true
	l.stop()
}

// pause stops the read session of a lane that this rank doesn't read.
func (l *lane) pause() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stop()
}

// forgetFailure drops a failed read session, so that the next request starts a new one.
func (l *lane) forgetFailure() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.session != nil && l.session.err != nil {
		l.stop()
	}
}

// awaitSection waits for the section that has a row.
func (l *lane) awaitSection(ctx context.Context, row int) (*laneSection, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	session := l.request(row)
	if row >= session.end {
		l.waiting = append(l.waiting, row)
		defer l.stopWaiting(row)
	}
	for row >= session.end {
		if session.err != nil {
			return nil, session.err
		}
		if err := l.wait(ctx); err != nil {
			return nil, err
		}
		session = l.request(row)
	}
	return session.sectionWith(row), nil
}

// bufferedSection returns the section that has a row, or nil if it isn't in memory.
func (l *lane) bufferedSection(row int) *laneSection {
	l.mu.Lock()
	defer l.mu.Unlock()
	if session := l.session; session != nil && session.first <= row && row < session.end {
		return session.sectionWith(row)
	}
	return nil
}

// sectionWith returns the section that contains row, which must be buffered.
func (session *readSession) sectionWith(row int) *laneSection {
	next := sort.Search(len(session.sections), func(i int) bool { return session.sections[i].before > row })
	return session.sections[next-1]
}

// wait releases the mutex until something changes.
func (l *lane) wait(ctx context.Context) error {
	changed := l.changed
	l.mu.Unlock()
	defer l.mu.Lock()
	return l.stream.await(ctx, changed)
}

// await waits until a channel is closed.
func (s *Stream) await(ctx context.Context, event <-chan struct{}) error {
	select {
	case <-event:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-s.ctx.Done():
		return fmt.Errorf("pipeline: stream %s is closed, or the context passed to Open is done: %w", s.name, context.Cause(s.ctx))
	}
}

// stopWaiting removes a reader's row from l.waiting. The caller holds the mutex.
func (l *lane) stopWaiting(row int) {
	i := slices.Index(l.waiting, row)
	l.waiting = slices.Delete(l.waiting, i, i+1)
	if len(l.waiting) > 0 { // shouldSeek may have been false because of this row
		l.notify()
	}
}

// evict drops the sections that no reader needs any more.
func (l *lane) evict() {
	session := l.session
	// Several steps are read at once, so a reader may still ask for a row up to slack rows below the highest
	// request.
	slack := l.order.pace.Load().Slack
	oldest := session.maxRequested - slack
	for _, row := range l.waiting {
		oldest = min(oldest, row)
	}
	for len(session.sections) > 0 && session.sections[0].end() <= oldest {
		session.first = session.sections[0].end()
		session.sections[0] = nil
		session.sections = session.sections[1:]
		// Keep bookmarks longer than sections, because a program may save the state of an earlier step.
		l.marks = l.marks.From(session.first - 8*slack)
	}
}

// needsSection reports whether the sections in flight are too few for the requested rows and the prefetch.
func (l *lane) needsSection(session *readSession) bool {
	pace := l.order.pace.Load()
	if session.inFlight >= pace.Sections { // the concurrency limit
		return false
	}
	missingRows := session.maxRequested + 1 - session.end
	if l.stream.keepsColumns() { // such sections may contain images, and are too large to prefetch
		return missingRows > 0
	}
	if session.totalSections == 0 && session.inFlight > 0 { // wait for the first section, to learn the typical size
		return false
	}
	meanRows := session.totalRows / max(1, session.totalSections)
	// Prefetch only after the readers have advanced by a quarter of a section. At startup, this lets every
	// lane produce its first section before any lane starts a second.
	advanced := session.maxRequested - session.firstRequested
	if 4*advanced >= max(1, meanRows) {
		missingRows += max(meanRows, pace.Slack/4)
	}
	expectedRows := session.inFlight * meanRows
	return expectedRows < missingRows
}

// wakeProducer wakes the producer if another section is needed.
func (l *lane) wakeProducer() {
	if session := l.session; l.needsSection(session) {
		select {
		case session.wake <- struct{}{}:
		default:
		}
	}
}

// awaitNeed waits until the producer should start another section, and counts that section as in flight.
func (l *lane) awaitNeed(ctx context.Context, session *readSession) error {
	for {
		l.mu.Lock()
		needed := l.needsSection(session)
		if needed {
			session.inFlight++
		}
		l.mu.Unlock()
		if needed {
			return ctx.Err()
		}
		select {
		case <-session.wake:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// add appends a section to a read session, records its bookmark, and wakes the readers. It fails if the lane
// already has a different bookmark for these rows. That is how a resume detects a change.
//
// afterLostFile means that the producer has skipped a missing file, which may explain such a difference.
func (l *lane) add(session *readSession, sec *laneSection, afterLostFile bool) error {
	mark := l.markOf(sec)
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.session != session {
		return context.Canceled
	}
	if known, ok := l.existingBookmark(sec); ok && !known.Agrees(mark) {
		if !afterLostFile {
			return l.stream.newMismatchError(sec, mark)
		}
		// A lost file explains the difference, so the new rows are normally accepted. The exception is the check
		// for changes right after a resume (change.go). If the bookmark lists its undelivered rows (Record), the
		// check can restart the lane at exactly those rows, and the error tells it to do so.
		isChecking := l.order.check.Load() != nil
		if isChecking && known.Record != nil {
			return l.stream.newMismatchError(sec, mark)
		}
		// Accept the new rows, and drop the outdated bookmarks from here on.
		l.marks = slices.DeleteFunc(l.marks, func(m bookmark.Bookmark) bool { return m.Before >= sec.before })
	}
	if sec.rows() > 0 {
		l.marks = l.marks.With(mark)
		session.sections = append(session.sections, sec)
	}
	session.end = sec.end()
	// The section is no longer in flight. reservations is 1, or 0 if lane.release has already subtracted the section.
	session.inFlight -= sec.reservations
	session.totalSections++
	session.totalRows += sec.rows()
	l.evict()
	l.wakeProducer()
	l.notify()
	return nil
}

// existingBookmark returns the bookmark that the lane already has for a section, if any.
func (l *lane) existingBookmark(sec *laneSection) (bookmark.Bookmark, bool) {
	mark, ok := l.marks.At(sec.before)
	if !ok || mark.IsJump() { // a jump marks only a position, and has no rows to compare
		return mark, false
	}
	if mark.Before != sec.before {
		return mark, false
	}
	// An empty section has the same row number as the next one, so its position in the files must match too.
	return mark, sec.rows() > 0 || mark.Position == sec.Position
}

// release stops counting a section as in flight, because it needs more documents before it can be packed.
// That lets the producer start the task that supplies them.
func (l *lane) release(session *readSession) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.session == session {
		session.inFlight--
		l.wakeProducer()
	}
}

// fail ends a read session. Readers get err for all rows that it hasn't made.
func (l *lane) fail(session *readSession, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	session.err = err
	session.cancel()
	l.notify()
}
