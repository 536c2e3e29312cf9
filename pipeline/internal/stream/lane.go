package stream

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sort"
	"sync"

	"github.com/shardfeed/shardfeed/internal/fault"
)

// lane has the blocks around the rows that are being read. A run makes them.
type lane struct {
	stream *Stream
	order  *order
	number int

	mu      sync.Mutex
	marks   bookmarks
	run     *run          // or nil
	waiting []int         // the rows that readers wait for
	changed chan struct{} // is closed and replaced when they should look again
	retired bool          // whether the stream has another order
}

// run is one reading of a lane, from a bookmark on. The lane's mutex guards it.
type run struct {
	cancel context.CancelFunc
	wake   chan struct{} // tells it that more may be needed

	blocks     []*block // that have the rows from first to end-1
	first, end int
	err        error // why no block follows

	began, wanted int // the first and the highest row that was asked for
	pending       int // blocks that are being made
	made, rows    int // all blocks so far, and their rows
}

var errRetired = errors.New("pipeline: Resume has changed the order while a loop was reading: start the loop again")

func newLane(s *Stream, o *order, number int) *lane {
	return &lane{stream: s, order: o, number: number, changed: make(chan struct{})}
}

// want starts the work for a row. It returns its block, or nil if that isn't there yet.
func (l *lane) want(row int) *block {
	l.mu.Lock()
	defer l.mu.Unlock()
	if r := l.request(row); row < r.end {
		return r.blockWith(row)
	}
	return nil
}

// request returns a run that has a row, or is on its way there.
func (l *lane) request(row int) *run {
	r := l.run
	if r == nil || row < r.first || row >= r.end && l.shouldJump(row) {
		r = l.restart(row)
	}
	if row > r.wanted {
		r.wanted = row
		l.evict()
		l.nudge()
	}
	return r
}

// shouldJump reports whether a bookmark is closer to a row than the run. An earlier row that a
// reader waits for comes first.
func (l *lane) shouldJump(row int) bool {
	mark, _ := l.marks.at(row)
	return mark.before > l.run.end && !slices.ContainsFunc(l.waiting, func(other int) bool { return other < mark.before })
}

func (l *lane) restart(row int) *run {
	l.stop()
	from, known := l.marks.at(row)
	ctx, cancel := context.WithCancel(l.stream.ctx)
	r := &run{cancel: cancel, wake: make(chan struct{}, 1), first: from.before, end: from.before, began: row, wanted: row}
	l.run = r
	if l.retired {
		r.err = errRetired
		return r
	}
	if !known && len(l.marks) > 0 && l.order.changed.Load() && l.marks[0].before > 0 {
		r.err = fault.Optionf("pipeline: %s has changed in this run, so it can't go back before the saved position: load an earlier one, with the transform and the files of that time", l.stream.name)
		return r
	}
	l.stream.start(func() { l.produce(ctx, r, from) })
	return r
}

func (l *lane) stop() {
	if l.run != nil {
		l.run.cancel()
		l.run = nil
		l.notify()
	}
}

func (l *lane) notify() {
	close(l.changed)
	l.changed = make(chan struct{})
}

func (l *lane) retire() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.retired = true
	l.stop()
}

// pause ends the work of a lane that nobody reads.
func (l *lane) pause() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stop()
}

func (l *lane) forgetFailure() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.run != nil && l.run.err != nil {
		l.stop()
	}
}

// block waits for the block that has a row.
func (l *lane) block(ctx context.Context, row int) (*block, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	r := l.request(row)
	if row >= r.end {
		l.waiting = append(l.waiting, row)
		defer l.leave(row)
	}
	for row >= r.end {
		if r.err != nil {
			return nil, r.err
		}
		if err := l.wait(ctx); err != nil {
			return nil, err
		}
		r = l.request(row)
	}
	return r.blockWith(row), nil
}

// held returns the block that has a row, or nil if it isn't in memory.
func (l *lane) held(row int) *block {
	l.mu.Lock()
	defer l.mu.Unlock()
	if r := l.run; r != nil && r.first <= row && row < r.end {
		return r.blockWith(row)
	}
	return nil
}

func (r *run) blockWith(row int) *block {
	next := sort.Search(len(r.blocks), func(i int) bool { return r.blocks[i].before > row })
	return r.blocks[next-1]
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
		return fmt.Errorf("pipeline: %s is closed: %w", s.name, context.Cause(s.ctx))
	}
}

func (l *lane) leave(row int) {
	i := slices.Index(l.waiting, row)
	l.waiting = slices.Delete(l.waiting, i, i+1)
	if len(l.waiting) > 0 { // one of them may jump now
		l.notify()
	}
}

// evict drops the blocks that no reader needs any more.
func (l *lane) evict() {
	r := l.run
	slack := l.order.pace.Load().Slack
	oldest := r.wanted - slack
	for _, row := range l.waiting {
		oldest = min(oldest, row)
	}
	for len(r.blocks) > 0 && r.blocks[0].end() <= oldest {
		r.first = r.blocks[0].end()
		r.blocks[0] = nil
		r.blocks = r.blocks[1:]
		l.marks = l.marks.from(r.first - 8*slack) // a program may save an earlier position than the latest
	}
}

// needsBlock reports whether a run should begin another block. It stays a block ahead of the readers,
// except at its start: each lane should first get the block that it needs.
func (l *lane) needsBlock(r *run) bool {
	pace := l.order.pace.Load()
	mean := r.rows / max(1, r.made)
	missing := r.wanted + 1 - r.end
	if 4*(r.wanted-r.began) >= max(1, mean) {
		missing += max(mean, pace.Slack/4)
	}
	if r.made == 0 && r.pending > 0 {
		return false
	}
	return r.pending < pace.Blocks && r.pending*mean < missing
}

func (l *lane) nudge() {
	if r := l.run; l.needsBlock(r) {
		select {
		case r.wake <- struct{}{}:
		default:
		}
	}
}

// awaitNeed waits until the run should begin another block, which then counts as pending.
func (l *lane) awaitNeed(ctx context.Context, r *run) error {
	for {
		l.mu.Lock()
		needed := l.needsBlock(r)
		if needed {
			r.pending++
		}
		l.mu.Unlock()
		if needed {
			return ctx.Err()
		}
		select {
		case <-r.wake:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// add adds the next block of a run. afterGap says that the run has skipped a lost file, so that its
// bookmarks no longer hold.
func (l *lane) add(r *run, b *block, afterGap bool) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.run != r {
		return context.Canceled
	}
	mark := Bookmark{lane: l.number, place: b.place, before: b.before, rows: b.rows(), hash: b.hash, until: b.until, length: l.stream.length()}
	known, isKnown := l.marks.at(b.before)
	isKnown = isKnown && !known.isCut() && known.before == b.before && (b.rows() > 0 || known.place == b.place)
	if isKnown && !known.agrees(mark) {
		if !afterGap {
			return l.stream.otherRows(b, mark)
		}
		l.marks = slices.DeleteFunc(l.marks, func(m Bookmark) bool { return m.before >= b.before })
	}
	if b.rows() > 0 {
		l.marks = l.marks.with(mark)
		r.blocks = append(r.blocks, b)
	}
	r.end = b.end()
	r.pending -= b.claims
	r.made++
	r.rows += b.rows()
	l.evict()
	l.nudge()
	l.notify()
	return nil
}

// release lets a run begin another window, since that of a pending block hasn't filled it.
func (l *lane) release(r *run) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.run == r {
		r.pending--
		l.nudge()
	}
}

// fail ends a run.
func (l *lane) fail(r *run, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	r.err = err
	r.cancel()
	l.notify()
}
