package stream

import "context"

// This file decides how many rows a lane (one of a stream's parallel readers) holds in memory: how far its producer
// works ahead of the requested rows, and when old rows are evicted.
//
// Rows are produced and evicted in chunks called sections. The producer must acquire a permit before it starts a
// section, and the section is in flight until that permit is released. A readSession has the buffered sections and
// the counters for one sequential reading of the lane. The lane's mutex guards it.

// acquirePermit waits until the producer should start another section, and counts that section as in flight.
func (l *lane) acquirePermit(ctx context.Context, session *readSession) error {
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

// releasePermit stops counting a section as in flight before it is finished, so that the producer can start the next.
// For a finished section, addSection releases the permit instead.
func (l *lane) releasePermit(session *readSession) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.session == session {
		session.inFlight--
		l.wakeProducer()
	}
}

// wakeProducer wakes the producer if another section is needed. The caller holds the mutex.
func (l *lane) wakeProducer() {
	if session := l.session; l.needsSection(session) {
		select {
		case session.wake <- struct{}{}:
		default:
		}
	}
}

// needsSection reports whether the sections in flight are too few for the requested rows and the prefetch.
func (l *lane) needsSection(session *readSession) bool {
	pace := l.set.pace.Load()
	if session.inFlight >= pace.Sections { // the concurrency limit
		return false
	}
	missingRows := session.maxRequested + 1 - session.end // negative if the buffer extends beyond the requests
	if l.stream.keepsColumns() {                          // such sections may contain images, and are too large to prefetch
		return missingRows > 0
	}
	if session.totalSections == 0 && session.inFlight > 0 { // wait for the first section, to learn the typical size
		return false
	}
	rowsPerSection := session.totalRows / max(1, session.totalSections)
	// Prefetch only after the requests have advanced by a quarter of a section. At startup, this lets every
	// lane produce its first section before any lane starts a second.
	prefetchRows := 0
	if advanced := session.maxRequested - session.firstRequested; 4*advanced >= max(1, rowsPerSection) {
		prefetchRows = max(rowsPerSection, pace.Slack/4)
	}
	rowsInFlight := session.inFlight * rowsPerSection
	return rowsInFlight < missingRows+prefetchRows
}

// evict drops the sections that will not be requested any more. The caller holds the mutex.
func (l *lane) evict() {
	session := l.session
	// Several steps are read at once, so a request may still arrive for a row up to slack rows below the highest.
	slack := l.set.pace.Load().Slack
	oldestNeeded := session.maxRequested - slack
	for _, row := range l.waiting {
		oldestNeeded = min(oldestNeeded, row)
	}
	for len(session.sections) > 0 && session.sections[0].end() <= oldestNeeded {
		session.first = session.sections[0].end()
		session.sections[0] = nil
		session.sections = session.sections[1:]
		// Keep the sections' bookmarks (read positions) longer, because a program may save the state of an earlier step.
		l.marks = l.marks.Trim(session.first - 8*slack)
	}
}
