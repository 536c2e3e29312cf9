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

// lane serves the rows of one lane to its readers, which are the goroutines that make batches. It
// has at most one production at a time. Its bookmarks outlast the productions.
type lane struct {
	stream *Stream
	order  *order
	number int

	mu         sync.Mutex
	marks      bookmark.List
	backlog    bookmark.Backlog // the rows to read first since the last change; may be empty
	production *production      // or nil
	waiting    []int            // the rows that readers wait for
	changed    chan struct{}    // is closed and replaced to wake those readers
	retired    bool             // whether Arrange has replaced the lane
}

// production is one uninterrupted reading of a lane, from a bookmark on. It holds the sections
// around the rows that are being read. A producer adds them until it fails or the lane stops it.
// The lane's mutex guards the fields.
//
// A pending section is one that is still being made. That is unrelated to a record's pending rows, which
// are made but not delivered.
type production struct {
	cancel context.CancelFunc
	wake   chan struct{} // tells the producer that another section may be needed

	sections   []*laneSection // together they have the rows from first to end-1
	first, end int
	err        error // why no section follows

	began, wanted int // the first and the highest row that was asked for
	pending       int // sections that are being made
	made, rows    int // how many sections it has made so far, and their total rows
}

var errRetired = errors.New("pipeline: Resume changed the sampling order while an iteration was in progress; start a new iteration")

// want requests a row. It returns the section that has the row, or nil if that isn't ready.
func (l *lane) want(row int) *laneSection {
	l.mu.Lock()
	defer l.mu.Unlock()
	if prod := l.request(row); row < prod.end {
		return prod.sectionWith(row)
	}
	return nil
}

// request returns a production that has a row or will reach it, and starts one if necessary. The
// caller holds the mutex.
func (l *lane) request(row int) *production {
	prod := l.production
	if prod == nil || row < prod.first || row >= prod.end && l.shouldSeek(row) {
		prod = l.restart(row)
	}
	if row > prod.wanted {
		prod.wanted = row
		l.evict()
		l.nudge()
	}
	return prod
}

// shouldSeek reports whether a new production would reach a row sooner, because there is a bookmark
// between the current production and the row. It is false while a reader waits for a row before
// that bookmark, or the two readers would keep restarting each other's production.
func (l *lane) shouldSeek(row int) bool {
	mark, _ := l.marks.At(row)
	return mark.Before > l.production.end && !slices.ContainsFunc(l.waiting, func(other int) bool { return other < mark.Before })
}

// restart replaces the production by one that begins at the last bookmark at or before a row, or
// else at row 0. If the lane can't make the row, the new production has only an error.
func (l *lane) restart(row int) *production {
	l.stop()
	from, known := l.marks.At(row)
	ctx, cancel := context.WithCancel(l.stream.ctx)
	prod := &production{cancel: cancel, wake: make(chan struct{}, 1), first: from.Before, end: from.Before, began: row, wanted: row}
	l.production = prod
	if l.retired {
		prod.err = errRetired
		return prod
	}
	// The row lies before all bookmarks. Only a replay from row 0 could reach it, and after a change that
	// would give different rows.
	if !known && len(l.marks) > 0 && l.order.changed.Load() && l.marks[0].Before > 0 {
		prod.err = fault.Optionf("pipeline: cannot rewind stream %s to before the saved state because the stream has "+
			"changed during this run; load an earlier state, and use the transform and files that it was saved with",
			l.stream.name)
		return prod
	}
	backlog := l.backlog
	l.stream.start(func() { l.produce(ctx, prod, from, backlog) })
	return prod
}

// stop cancels the production, and drops its sections. The caller holds the mutex.
func (l *lane) stop() {
	if l.production != nil {
		l.production.cancel()
		l.production = nil
		l.notify()
	}
}

// notify wakes all waiting readers. The caller holds the mutex.
func (l *lane) notify() {
	close(l.changed)
	l.changed = make(chan struct{})
}

// retire stops the lane for good. Its readers get errRetired.
func (l *lane) retire() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.retired = true
	l.stop()
}

// pause stops the production of a lane that this rank doesn't read.
func (l *lane) pause() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stop()
}

// forgetFailure drops a failed production, so that the next request starts a new one.
func (l *lane) forgetFailure() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.production != nil && l.production.err != nil {
		l.stop()
	}
}

// awaitSection waits for the section that has a row.
func (l *lane) awaitSection(ctx context.Context, row int) (*laneSection, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	prod := l.request(row)
	if row >= prod.end {
		l.waiting = append(l.waiting, row)
		defer l.leave(row)
	}
	for row >= prod.end {
		if prod.err != nil {
			return nil, prod.err
		}
		if err := l.wait(ctx); err != nil {
			return nil, err
		}
		prod = l.request(row)
	}
	return prod.sectionWith(row), nil
}

// held returns the section that has a row, or nil if it isn't in memory.
func (l *lane) held(row int) *laneSection {
	l.mu.Lock()
	defer l.mu.Unlock()
	if prod := l.production; prod != nil && prod.first <= row && row < prod.end {
		return prod.sectionWith(row)
	}
	return nil
}

func (prod *production) sectionWith(row int) *laneSection {
	next := sort.Search(len(prod.sections), func(i int) bool { return prod.sections[i].before > row })
	return prod.sections[next-1]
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

// leave removes a reader's row from l.waiting. The caller holds the mutex.
func (l *lane) leave(row int) {
	i := slices.Index(l.waiting, row)
	l.waiting = slices.Delete(l.waiting, i, i+1)
	if len(l.waiting) > 0 { // shouldSeek may have been false because of this row
		l.notify()
	}
}

// evict drops the sections that no reader needs any more.
func (l *lane) evict() {
	prod := l.production
	// Several steps are read at once, so a reader may still ask for a row up to slack rows below the highest
	// request.
	slack := l.order.pace.Load().Slack
	oldest := prod.wanted - slack
	for _, row := range l.waiting {
		oldest = min(oldest, row)
	}
	for len(prod.sections) > 0 && prod.sections[0].end() <= oldest {
		prod.first = prod.sections[0].end()
		prod.sections[0] = nil
		prod.sections = prod.sections[1:]
		l.marks = l.marks.From(prod.first - 8*slack) // a program may save an earlier position than the latest
	}
}

// needsSection reports whether a production should begin another section. It estimates the rows of
// pending sections by the mean so far, so it makes the first one alone. It works ahead only once
// the readers have advanced by a quarter of a section: at the start, each lane should get the
// section that the first batch needs before any lane gets a second.
func (l *lane) needsSection(prod *production) bool {
	pace := l.order.pace.Load()
	mean := prod.rows / max(1, prod.made)
	missing := prod.wanted + 1 - prod.end
	if l.stream.keepsColumns() { // sections are large, and each pending one is only a few documents of the next
		return prod.pending < pace.Sections && missing > 0
	}
	if 4*(prod.wanted-prod.began) >= max(1, mean) {
		missing += max(mean, pace.Slack/4)
	}
	if prod.made == 0 && prod.pending > 0 {
		return false
	}
	return prod.pending < pace.Sections && prod.pending*mean < missing
}

// nudge wakes the producer if another section is needed.
func (l *lane) nudge() {
	if prod := l.production; l.needsSection(prod) {
		select {
		case prod.wake <- struct{}{}:
		default:
		}
	}
}

// awaitNeed waits until the production should begin another section, which then counts as pending.
func (l *lane) awaitNeed(ctx context.Context, prod *production) error {
	for {
		l.mu.Lock()
		needed := l.needsSection(prod)
		if needed {
			prod.pending++
		}
		l.mu.Unlock()
		if needed {
			return ctx.Err()
		}
		select {
		case <-prod.wake:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// add appends a section to a production, records its bookmark, and wakes the readers. It fails if the lane
// already has a different bookmark for these rows. That is how a resume detects a change.
//
// afterGap says that the production has skipped a lost file. The rows are then expected to differ, so add
// accepts them, and drops the old bookmarks from here on. It still fails during a check if the old
// bookmark has a record, because the check can then make the lane jump to its pending rows.
func (l *lane) add(prod *production, sec *laneSection, afterGap bool) error {
	mark := l.markOf(sec)
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.production != prod {
		return context.Canceled
	}
	known, isKnown := l.marks.At(sec.before)
	// Compare only with a bookmark of this same section. A jump has no rows to compare. An empty section
	// begins at the same row of the lane as the next one, so its position in the files must match too.
	isKnown = isKnown && !known.IsJump() && known.Before == sec.before && (sec.rows() > 0 || known.Position == sec.Position)
	if isKnown && !known.Agrees(mark) {
		if !afterGap || known.Record != nil && l.order.check.Load() != nil {
			return l.stream.otherRows(sec, mark)
		}
		l.marks = slices.DeleteFunc(l.marks, func(m bookmark.Bookmark) bool { return m.Before >= sec.before })
	}
	if sec.rows() > 0 {
		l.marks = l.marks.With(mark)
		prod.sections = append(prod.sections, sec)
	}
	prod.end = sec.end()
	prod.pending -= sec.claims
	prod.made++
	prod.rows += sec.rows()
	l.evict()
	l.nudge()
	l.notify()
	return nil
}

// release stops counting a section as pending, because it needs more documents before it can be packed.
// That lets the producer start the task that supplies them.
func (l *lane) release(prod *production) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.production == prod {
		prod.pending--
		l.nudge()
	}
}

// fail ends a production. Readers get err for all rows that it hasn't made.
func (l *lane) fail(prod *production, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	prod.err = err
	prod.cancel()
	l.notify()
}
