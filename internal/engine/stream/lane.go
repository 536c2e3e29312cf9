package stream

import (
	"context"
	"errors"
	"slices"
	"sort"
	"sync"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine/bookmark"
)

// lane is one of a stream's parallel readers. It provides an endless sequence of numbered rows to consumers, the
// goroutines that build batches.
//
// A background producer (produce.go) adds rows in chunks. The lane keeps a bookmark with each chunk's position in the
// files, so that it can seek back to the chunk later.
type lane struct {
	stream *Stream
	set    *laneSet // the settings and state that all lanes of the stream share
	number int

	mu      sync.Mutex
	marks   bookmark.List
	backlog bookmark.Backlog // undelivered rows to read first if the stream changed at a resume; usually empty
	session *readSession     // nil while the lane is idle
	waiting []int            // the rows that consumers wait for
	updated chan struct{}    // closed and replaced to wake those consumers
	retired bool             // whether a new sampling order has replaced the lane
}

// readSession holds the buffered rows and prefetch state of one sequential read through a lane's files. Seeking
// replaces it with a new session. Its fields are guarded by lane.mu.
type readSession struct {
	cancel context.CancelFunc // stops the producer
	wake   chan struct{}      // tells the producer that another chunk may be needed

	chunks     []*outputChunk // the buffered chunks, in order
	first, end int            // the buffered rows are first to end-1
	err        error          // the error that stopped the producer, if any

	// These fields determine how far the producer works ahead: see prefetch.go.
	firstRequested int // the row whose request started the session
	maxRequested   int // the highest row requested so far
	inFlight       int // the number of chunks that are being produced
	totalChunks    int // the number of chunks produced so far
	totalRows      int // the number of rows in those chunks
}

// findChunk returns the chunk that contains row, which must be buffered.
func (session *readSession) findChunk(row int) *outputChunk {
	next := sort.Search(len(session.chunks), func(i int) bool { return session.chunks[i].firstRow > row })
	return session.chunks[next-1]
}

// bufferedChunk returns the chunk that contains row, or nil if it is not in memory.
func (l *lane) bufferedChunk(row int) *outputChunk {
	l.mu.Lock()
	defer l.mu.Unlock()
	if session := l.session; session != nil && session.first <= row && row < session.end {
		return session.findChunk(row)
	}
	return nil
}

// requestChunk asks the background producer for row without blocking. It returns the chunk that contains row, or nil if
// that chunk is not ready.
func (l *lane) requestChunk(row int) *outputChunk {
	l.mu.Lock()
	defer l.mu.Unlock()
	session := l.sessionForRow(row)
	if row < session.end {
		return session.findChunk(row)
	}
	return nil
}

// awaitChunk asks the background producer for row, blocks until it is available and returns the chunk that contains it.
func (l *lane) awaitChunk(ctx context.Context, row int) (*outputChunk, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	session := l.sessionForRow(row)
	if row >= session.end {
		l.waiting = append(l.waiting, row)
		defer l.stopWaiting(row)
	}
	for row >= session.end {
		if session.err != nil {
			return nil, session.err
		}
		if err := l.awaitUpdate(ctx); err != nil {
			return nil, err
		}
		session = l.sessionForRow(row) // another consumer may have replaced the session
	}
	return session.findChunk(row), nil
}

// awaitUpdate blocks until wakeConsumers is called, ctx is done or the stream is closed. The caller must hold l.mu,
// which is released while waiting.
func (l *lane) awaitUpdate(ctx context.Context) error {
	updated := l.updated
	l.mu.Unlock()
	defer l.mu.Lock()
	return l.stream.await(ctx, updated)
}

// wakeConsumers wakes all goroutines that are waiting for rows from l. The caller must hold l.mu.
func (l *lane) wakeConsumers() {
	close(l.updated)
	l.updated = make(chan struct{})
}

// stopWaiting records that one goroutine is no longer waiting for row. The caller must hold l.mu.
func (l *lane) stopWaiting(row int) {
	i := slices.Index(l.waiting, row)
	l.waiting = slices.Delete(l.waiting, i, i+1)
	if len(l.waiting) > 0 { // this row may have kept another consumer from seeking: see needsSeek
		l.wakeConsumers()
	}
}

// sessionForRow marks row as requested and returns the read session that will provide it. It starts a new session if
// the row requires a seek. The caller must hold l.mu.
func (l *lane) sessionForRow(row int) *readSession {
	if l.needsSeek(row) {
		l.startSession(row)
	}
	if row > l.session.maxRequested {
		l.session.maxRequested = row
		l.evict() // drops the buffered chunks that are no longer needed
		l.wakeProducer()
	}
	return l.session
}

// needsSeek reports whether l must seek to reach the given row instead of reading on. That is the case if reading has
// not started, the row has already left the buffer, or a saved position allows skipping ahead.
func (l *lane) needsSeek(row int) bool {
	if l.session == nil || row < l.session.first {
		return true
	}
	if row < l.session.end {
		return false
	}
	// The row lies ahead. Seeking helps only if the row's bookmark is beyond the buffered rows.
	mark, _ := l.marks.Floor(row) // the last bookmark at or before row, or else the start of the lane
	if mark.FirstRow <= l.session.end {
		return false
	}
	// Don't seek past a row that another consumer waits for, or the two would keep replacing each other's session.
	isBeforeMark := func(waitingRow int) bool { return waitingRow < mark.FirstRow }
	return !slices.ContainsFunc(l.waiting, isBeforeMark)
}

// startSession restarts background reading from the last saved position at or before row, or from the beginning if
// there is none. If row is unreachable, it stores the error in the new session instead.
func (l *lane) startSession(row int) {
	l.stopSession()
	from, _ := l.marks.Floor(row) // if there is none, Floor returns the zero Bookmark, which begins at row 0
	ctx, cancel := context.WithCancel(l.stream.ctx)
	session := &readSession{
		cancel:         cancel,
		wake:           make(chan struct{}, 1),
		first:          from.FirstRow,
		end:            from.FirstRow,
		firstRequested: row,
		maxRequested:   row,
		err:            l.checkReachable(row),
	}
	l.session = session
	if session.err == nil {
		backlog := l.backlog
		l.stream.goUnlessClosed(func() { l.produce(ctx, session, from, backlog) })
	}
}

var errRetired = errors.New("pipeline: Resume changed the sampling order while an iteration was in progress; start a new iteration")

// checkReachable returns an error if l has been shut down or cannot seek to row. Rows before the earliest bookmark
// cannot be reproduced once the files or the transform have changed.
func (l *lane) checkReachable(row int) error {
	if l.retired {
		return errRetired
	}
	// A row before all bookmarks can only be reached by starting over at row 0. If the stream has changed during
	// the run, that would produce different rows.
	precedesAllBookmarks := len(l.marks) > 0 && row < l.marks[0].FirstRow
	if precedesAllBookmarks && l.set.hasChanged.Load() {
		return fault.Optionf("pipeline: cannot rewind stream %s to a step before the loaded checkpoint, "+
			"because the stream has changed since that step; "+
			"load an earlier checkpoint, and use the files, transform and settings that it was saved with",
			l.stream.name)
	}
	return nil
}

// stopSession cancels background reading and discards the buffered rows. The caller must hold l.mu.
func (l *lane) stopSession() {
	if l.session != nil {
		l.session.cancel()
		l.session = nil
		l.wakeConsumers()
	}
}

// pause stops background reading and discards the buffered rows. The next request for a row starts reading again.
func (l *lane) pause() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stopSession()
}

// retire shuts l down permanently. Waiting and future requests for rows fail with errRetired.
func (l *lane) retire() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.retired = true
	l.stopSession()
}

// clearError discards the read session if it has failed, so that the next request for a row retries.
func (l *lane) clearError() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.session != nil && l.session.err != nil {
		l.stopSession()
	}
}
