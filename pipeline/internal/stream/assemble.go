package stream

import "github.com/shardfeed/shardfeed/pipeline/internal/bookmark"

// assembler is the last stage in producing the rows of a lane (one of a stream's parallel readers). It receives
// chunks of transformed documents, called sections, from tasks that run in parallel. It takes them in order, packs
// the documents into fixed-length rows if the stream is packed, numbers the rows, and hands them to the lane.
type assembler struct {
	lane    *lane
	session *readSession // the lane's current reading of its files, which buffers the finished sections

	usedRowNumbers bookmark.IntSet // row numbers to skip, because they were delivered before a resume; usually empty
	dropped        bookmark.Losses // the documents that the lane has dropped so far
	heldBack       *outputChunk    // a section that needs more documents before it is packed, or nil

	// These only detect problems to report to the user.
	emptyOutput emptyOutputMonitor // a transform that drops every row
	padding     paddingMonitor     // too much padding
	repeats     repeatMonitor      // some rows being repeated before others have been read once
}

// newAssembler returns an assembler for a session that starts at the saved position from.
func newAssembler(l *lane, session *readSession, start bookmark.Bookmark, usedRowNumbers bookmark.IntSet) *assembler {
	startOfPass := bookmark.Position{Pass: start.Pass}
	return &assembler{
		lane:           l,
		session:        session,
		usedRowNumbers: usedRowNumbers,
		dropped:        start.EarlierLosses,
		emptyOutput:    emptyOutputMonitor{lane: l, lastPassWithOutput: start.Pass},
		padding:        paddingMonitor{lane: l, fromStartOfPass: start.Position == startOfPass},
		repeats:        repeatMonitor{lane: l},
	}
}

// run handles the tasks in order. It returns the first error, or nil once the channel is closed.
func (a *assembler) run(tasks <-chan *chunkTask) error {
	for t := range tasks {
		if err := a.handleTask(t); err != nil {
			return err
		}
	}
	return nil
}

// handleTask waits for a task, and processes its result.
func (a *assembler) handleTask(t *chunkTask) error {
	if t.flush {
		return a.flush(t)
	}
	<-t.done
	if t.err != nil {
		return t.err
	}
	if err := a.emptyOutput.check(t.chunk); err != nil {
		return err
	}
	if a.lane.stream.Packed() {
		return a.packOrHoldBack(t)
	}
	return a.publish(t.chunk, t)
}

// packOrHoldBack packs and publishes a task's section. If the section has too few documents to pack well, it is held
// back instead, and merged with the next one.
func (a *assembler) packOrHoldBack(t *chunkTask) error {
	stream := a.lane.stream
	chunk := t.chunk
	a.padding.countDocuments(chunk)
	if a.heldBack != nil {
		a.heldBack.extend(chunk)
		chunk = a.heldBack
		a.heldBack = nil
	}
	rows := stream.planPackedRows(chunk)
	if !stream.isReadyToPack(a.lane.set.Order, chunk, len(rows)) {
		a.heldBack = chunk
		// The lane limits the number of sections in flight. Stop counting this one, so that the next can start.
		a.lane.releasePermit(a.session)
		return nil
	}
	chunk.pack(rows)
	a.padding.countPackedRows(len(rows), chunk.tokens)
	a.padding.checkPartialPass()
	return a.publish(chunk, t)
}

// flush packs and publishes the section that was held back, if any. It is called at the end of each pass over the
// lane's files, so that a section never mixes documents from two passes.
func (a *assembler) flush(t *chunkTask) error {
	chunk := a.heldBack
	if chunk == nil {
		a.padding.endPass()
		return nil
	}
	a.heldBack = nil
	rows := a.lane.stream.planPackedRows(chunk)
	chunk.pack(rows)
	a.padding.countPackedRows(len(rows), chunk.tokens)
	a.padding.endPass()
	return a.publish(chunk, t)
}

// publish numbers the rows of a section, and adds the section to the lane. t is the task that finished it.
func (a *assembler) publish(chunk *outputChunk, t *chunkTask) error {
	chunk.numberRows(a.session.end, a.usedRowNumbers) // no lock is needed, because only this goroutine writes session.end
	chunk.earlierDrops = a.dropped
	a.dropped = a.dropped.Plus(chunk.dropCounts())
	a.repeats.countChunk(chunk)
	return a.lane.addChunk(a.session, chunk, t)
}
