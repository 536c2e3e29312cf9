package stream

import (
	"context"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/internal/engine/bookmark"
)

// This file starts the producer of a lane: the background goroutines that turn files into rows.
//
// A lane is one of a stream's parallel readers. Its rows are produced in chunks, in three stages:
//
//  1. The scheduler (schedule.go) reads the files, and starts a task whenever the lane needs more rows.
//  2. Each task runs the user's transform on some rows, which yields a chunk. Tasks run in parallel.
//  3. The assembler (assemble.go) collects the chunks in their original order, packs them if the stream is
//     packed, and hands them to the lane.
//
// A session is one run of the producer and buffers its chunks. When the lane seeks, it starts a new session.

// chunkTask is a unit of work passed from the goroutine that reads files to the one that assembles output rows. It is
// either a chunk being transformed in the background or a request to flush.
type chunkTask struct {
	// flush indicates that the scheduler has finished a list of files, so the assembler must hand over any rows that it
	// has held back. Such a task has no chunk and no done channel.
	flush bool

	done  chan struct{} // closed once chunk or err is set
	chunk *outputChunk
	err   error

	afterLostFile bool // whether the scheduler skipped a missing file at any time before this task
}

// produce reads and transforms rows into the session's buffer, beginning at the given bookmark, until an error occurs
// or ctx is done. It first reads the backlog, which lists any rows left unread before a resume.
func (l *lane) produce(ctx context.Context, session *readSession, from bookmark.Bookmark, backlog bookmark.Backlog) {
	tasks := make(chan *chunkTask, l.set.buffering.Load().MaxChunksInFlight)
	var background sync.WaitGroup
	defer background.Wait()

	sched := &scheduler{lane: l, session: session, backlog: backlog, tasks: tasks, background: &background}
	var readErr error
	background.Go(func() {
		defer close(tasks)
		readErr = sched.run(ctx, from)
	})

	err := newAssembler(l, session, from, backlog.UsedRowNumbers).run(tasks)
	if err == nil { // the scheduler stopped first
		err = readErr
	}
	l.failSession(session, err)

	// Drain the channel, so that a scheduler that is blocked on it can exit.
	for range tasks {
	}
}

// failSession stops session and wakes its consumers. Requests for rows that it has not produced fail with err.
func (l *lane) failSession(session *readSession, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	session.err = err
	session.cancel()
	l.wakeConsumers()
}

// addChunk adds chunk, completed by task t, to session's buffer and records its file position and hash.
//
// If a position and hash were already recorded for these rows, as after a resume, it returns an error unless they match
// or a missing file explains the difference. This is how a changed transform or file is detected.
func (l *lane) addChunk(session *readSession, chunk *outputChunk, t *chunkTask) error {
	mark := l.bookmarkForChunk(chunk)
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.session != session { // the session was stopped or replaced
		return context.Canceled
	}
	if expected, ok := l.existingBookmark(chunk); ok && !expected.Matches(mark) {
		if !l.toleratesMismatch(expected, t) {
			return l.stream.newMismatchError(chunk, mark)
		}
		isOutdated := func(m bookmark.Bookmark) bool { return m.FirstRow >= chunk.firstRow }
		l.marks = slices.DeleteFunc(l.marks, isOutdated)
	}
	if chunk.rows() > 0 {
		l.marks = l.marks.Insert(mark)
		session.chunks = append(session.chunks, chunk)
	}
	session.end = chunk.end()
	// inFlight counts the chunks being produced. The assembler stops counting a chunk when it holds it back.
	if wasDeferred := t.flush; !wasDeferred {
		session.inFlight--
	}
	session.totalChunks++
	session.totalRows += chunk.rows()
	l.evict()
	l.wakeProducer()
	l.wakeConsumers()
	return nil
}

// existingBookmark returns the read position and hash previously recorded for chunk, and reports whether they exist.
func (l *lane) existingBookmark(chunk *outputChunk) (bookmark.Bookmark, bool) {
	mark, ok := l.marks.Floor(chunk.firstRow) // the last bookmark that begins at or before that row
	isForChunk := ok && mark.HasRows()        // a bookmark without rows only records a position
	if !isForChunk || mark.FirstRow != chunk.firstRow {
		return mark, false
	}
	if chunk.rows() > 0 {
		return mark, true
	}
	// An empty chunk has the same first row as the next one. Only the position in the files tells them apart.
	return mark, mark.Position == chunk.Position
}

// toleratesMismatch reports whether to accept the output of task t even though it does not match the expected position
// and hash. A difference is acceptable if a missing file was skipped.
//
// The exception is during checkpoint verification, when reporting the mismatch may let the lane restart without
// losing rows.
func (l *lane) toleratesMismatch(expected bookmark.Bookmark, t *chunkTask) bool {
	isChecking := l.set.check.Load() != nil
	canRestartExactly := isChecking && expected.PendingInputs != nil
	return t.afterLostFile && !canRestartExactly
}
