package stream

import "context"

// This file decides how many rows a lane (one of a stream's parallel readers) holds in memory: how far its producer
// works ahead of the requested rows, and when old rows are evicted.
//
// Rows are produced and evicted in chunks. The producer must acquire a permit before it starts a chunk, and the chunk
// is in flight until that permit is released. A readSession has the buffered chunks and the counters for one sequential
// reading of the lane. The lane's mutex guards it.
//
// Several steps are read at once, so requests arrive out of order. Buffering.RetainedRows is how far a requested row
// may lie below the highest one so far.

// acquirePermit blocks until the session's read-ahead limit allows the producer to start another chunk of rows, and
// counts that chunk toward the limit.
func (l *lane) acquirePermit(ctx context.Context, session *readSession) error {
	for {
		l.mu.Lock()
		needed := l.needsChunk(session)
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

// releasePermit undoes acquirePermit, so that the producer can start another chunk of rows within its read-ahead limit.
// It is only for unfinished chunks; addChunk releases the permit of a finished one.
func (l *lane) releasePermit(session *readSession) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.session == session { // a seek may have replaced the session
		session.inFlight--
		l.wakeProducer()
	}
}

// wakeProducer wakes the background producer if more rows are needed. The caller must hold l.mu.
func (l *lane) wakeProducer() {
	if session := l.session; l.needsChunk(session) {
		select {
		case session.wake <- struct{}{}:
		default:
		}
	}
}

// needsChunk reports whether the producer should start another chunk, because those in flight will not cover the
// requested rows plus the prefetch margin. It returns false at the concurrency limit.
func (l *lane) needsChunk(session *readSession) bool {
	buffering := l.set.buffering.Load()
	if session.inFlight >= buffering.MaxChunksInFlight { // the concurrency limit
		return false
	}
	requestedEnd, bufferedEnd := session.maxRequested+1, session.end
	missingRows := requestedEnd - bufferedEnd // negative if the buffer extends beyond the requests
	// Do not prefetch if rows keep extra columns (Packing.Keep). Those may be images, which make chunks very large.
	if l.stream.hasKeptColumns() {
		return missingRows > 0
	}
	finishedChunks, finishedRows := session.totalChunks, session.totalRows
	if finishedChunks == 0 && session.inFlight > 0 { // wait for the first chunk, to learn the typical size
		return false
	}
	rowsPerChunk := finishedRows / max(1, finishedChunks)
	// Prefetch one chunk or a quarter of RetainedRows, whichever is more. But first wait until the requests have
	// advanced by a quarter of a chunk, so that at startup every lane produces one chunk before any starts a second.
	prefetchRows := 0
	if advanced := session.maxRequested - session.firstRequested; 4*advanced >= max(1, rowsPerChunk) {
		prefetchRows = max(rowsPerChunk, buffering.RetainedRows/4)
	}
	rowsInFlight := session.inFlight * rowsPerChunk
	return rowsInFlight < missingRows+prefetchRows
}

// evict discards buffered chunks that are too far behind the highest requested row to be needed again. The caller must
// hold l.mu.
func (l *lane) evict() {
	session := l.session
	retainedRows := l.set.buffering.Load().RetainedRows
	oldestNeeded := session.maxRequested - retainedRows
	for _, row := range l.waiting { // the rows that consumers are waiting for
		oldestNeeded = min(oldestNeeded, row)
	}
	for len(session.chunks) > 0 && session.chunks[0].end() <= oldestNeeded {
		session.first = session.chunks[0].end()
		session.chunks[0] = nil
		session.chunks = session.chunks[1:]
		// Keep the chunks' bookmarks (read positions) for another 8 times RetainedRows, because a program may save the
		// state of an earlier step.
		l.marks = l.marks.Trim(session.first - 8*retainedRows)
	}
}
