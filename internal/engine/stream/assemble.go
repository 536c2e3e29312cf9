package stream

import "github.com/shardfeed/shardfeed/internal/engine/bookmark"

// assembler is the last stage of a stream reader. It collects chunks of transformed documents from parallel tasks,
// restores their order, packs them into fixed-length rows if packing is enabled, and buffers the rows for consumers.
type assembler struct {
	lane    *lane
	session *readSession // buffers the finished chunks

	usedRowNumbers bookmark.IntSet     // row numbers to skip, because they were delivered before a resume; usually empty
	dropped        bookmark.DropCounts // the documents that the lane has dropped so far
	deferred       *outputChunk        // a chunk that needs more documents before it is packed, or nil

	// These monitors detect problems to report to the user.
	emptyOutput emptyOutputMonitor // a transform that drops every row
	padding     paddingMonitor     // too much padding
	repeats     repeatMonitor      // some rows being repeated before others have been read once
}

// newAssembler returns an assembler that adds the lane's output rows to the session's buffer, beginning at the given
// bookmark. When numbering the rows, it skips usedRowNumbers, which training received before the run resumed.
func newAssembler(l *lane, session *readSession, start bookmark.Bookmark, usedRowNumbers bookmark.IntSet) *assembler {
	startOfPass := bookmark.Position{Pass: start.Pass}
	return &assembler{
		lane:           l,
		session:        session,
		usedRowNumbers: usedRowNumbers,
		dropped:        start.EarlierDrops,
		emptyOutput:    emptyOutputMonitor{lane: l, lastPassWithOutput: start.Pass},
		padding:        paddingMonitor{lane: l, fromStartOfPass: start.Position == startOfPass},
		repeats:        repeatMonitor{lane: l},
	}
}

// run processes tasks in order until the channel is closed, stopping at the first error.
func (a *assembler) run(tasks <-chan *chunkTask) error {
	for t := range tasks {
		if err := a.handleTask(t); err != nil {
			return err
		}
	}
	return nil
}

// handleTask waits for the transform task t to finish, then packs its output if necessary and publishes it. If t is a
// flush request, handleTask calls flush instead.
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
		return a.packOrDefer(t)
	}
	return a.publish(t.chunk, t)
}

// packOrDefer packs the documents produced by t into fixed-length rows and publishes them. If there are too few to pack
// efficiently, it saves them to be packed with the next task's output.
func (a *assembler) packOrDefer(t *chunkTask) error {
	stream := a.lane.stream
	chunk := t.chunk
	a.padding.countDocuments(chunk)
	if a.deferred != nil {
		a.deferred.extend(chunk)
		chunk = a.deferred
		a.deferred = nil
	}
	rows := stream.planPackedRows(chunk)
	if !stream.isReadyToPack(a.lane.set.Order, chunk, len(rows)) {
		a.deferred = chunk
		// The lane limits the number of chunks in flight. Stop counting this one, so that the next can start.
		a.lane.releasePermit(a.session)
		return nil
	}
	chunk.pack(rows)
	a.padding.countPackedRows(len(rows), chunk.tokens)
	a.padding.checkPartialPass()
	return a.publish(chunk, t)
}

// flush packs and publishes any documents that are still waiting to be packed. It is called at the end of each pass
// over the files, so that documents from different passes never share a row.
func (a *assembler) flush(t *chunkTask) error {
	chunk := a.deferred
	if chunk == nil {
		a.padding.endPass()
		return nil
	}
	a.deferred = nil
	rows := a.lane.stream.planPackedRows(chunk)
	chunk.pack(rows)
	a.padding.countPackedRows(len(rows), chunk.tokens)
	a.padding.endPass()
	return a.publish(chunk, t)
}

// publish assigns row numbers to chunk and makes its rows available to consumers. t is the task that completed the
// chunk.
func (a *assembler) publish(chunk *outputChunk, t *chunkTask) error {
	chunk.numberRows(a.session.end, a.usedRowNumbers) // no lock is needed, because only this goroutine writes session.end
	chunk.earlierDrops = a.dropped
	a.dropped = a.dropped.Plus(chunk.dropCounts())
	a.repeats.countChunk(chunk)
	return a.lane.addChunk(a.session, chunk, t)
}
