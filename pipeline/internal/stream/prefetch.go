package stream

import "context"

// This file decides how many rows a lane (one of a stream's parallel readers) holds in memory: how far its producer
// works ahead of the requested rows, and when old rows are evicted.
//
// Rows are produced and evicted in chunks called sections. The producer must acquire a permit before it starts a
// section, and the section is in flight until that permit is released. A readSession has the buffered sections and
// the counters for one sequential reading of the lane. The lane's mutex guards it.
//
// Several steps are read at once, so requests arrive out of order. The slack (Pace.Slack) is how far a requested
// row may lie below the highest one so far.

// acquirePermit waits until the producer should start another section, and counts that section as in flight.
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

// releasePermit stops counting a section as in flight before it is finished, so that the producer can start the next.
// For a finished section, addSection releases the permit instead.
func (l *lane) releasePermit(session *readSession) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.session == session { // a seek may have replaced the session
		session.inFlight--
		l.wakeProducer()
	}
}

// wakeProducer wakes the producer if another section is needed. The caller holds the mutex.
func (l *lane) wakeProducer() {
	if session := l.session; l.needsChunk(session) {
		select {
		case session.wake <- struct{}{}:
		default:
		}
	}
}

// needsSection reports whether the sections in flight are too few for the requested rows and the prefetch.
func (l *lane) needsChunk(session *readSession) bool {
	buffering := l.set.buffering.Load()
	if session.inFlight >= buffering.Sections { // the concurrency limit
		return false
	}
	requestedEnd, bufferedEnd := session.maxRequested+1, session.end
	missingRows := requestedEnd - bufferedEnd // negative if the buffer extends beyond the requests
	// Do not prefetch if rows keep extra columns (Packing.Keep). Those may be images, which make sections very large.
	if l.stream.keepsColumns() {
		return missingRows > 0
	}
	finishedChunks, finishedRows := session.totalChunks, session.totalRows
	if finishedChunks == 0 && session.inFlight > 0 { // wait for the first section, to learn the typical size
		return false
	}
	rowsPerChunk := finishedRows / max(1, finishedChunks)
	// Prefetch one section or a quarter of the slack, whichever is more. But first wait until the requests have
	// advanced by a quarter of a section, so that at startup every lane produces one section before any starts a second.
	prefetchRows := 0
	if advanced := session.maxRequested - session.firstRequested; 4*advanced >= max(1, rowsPerChunk) {
		prefetchRows = max(rowsPerChunk, buffering.Slack/4)
	}
	rowsInFlight := session.inFlight * rowsPerChunk
	return rowsInFlight < missingRows+prefetchRows
}

// evict drops the sections that will not be requested any more. The caller holds the mutex.
func (l *lane) evict() {
	session := l.session
	retainedRows := l.set.buffering.Load().Slack
	oldestNeeded := session.maxRequested - retainedRows
	for _, row := range l.waiting { // the rows that consumers are waiting for
		oldestNeeded = min(oldestNeeded, row)
	}
	for len(session.chunks) > 0 && session.chunks[0].end() <= oldestNeeded {
		session.first = session.chunks[0].end()
		session.chunks[0] = nil
		session.chunks = session.chunks[1:]
		// Keep the sections' bookmarks (read positions) for another 8 times the slack, because a program may save
		// the state of an earlier step.
		l.marks = l.marks.Trim(session.first - 8*retainedRows)
	}
}
