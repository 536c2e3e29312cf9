package stream

import "github.com/shardfeed/shardfeed/pipeline/internal/bookmark"

// assembler is the last stage in producing the rows of a lane (one of a stream's parallel readers). It receives
// chunks of transformed documents, called sections, from tasks that run in parallel. It takes them in order, packs
// the documents into fixed-length rows if the stream is packed, numbers the rows, and hands them to the lane.
type assembler struct {
	lane    *lane
	session *readSession // the lane's current reading of its files, which buffers the finished sections

	usedNumbers bookmark.IntSet // row numbers to skip, because they were delivered before a resume; usually empty
	losses      bookmark.Losses // the documents that the lane has dropped so far
	heldBack    *section        // a section that needs more documents before it is packed, or nil

	// These only detect problems to report to the user.
	drops   dropWatch    // a transform that drops every row
	padding paddingWatch // too much padding
	repeats repeatWatch  // some rows being repeated before others have been read once
}

// newAssembler returns an assembler for a session that starts at the saved position from.
func newAssembler(l *lane, session *readSession, from bookmark.Bookmark, usedNumbers bookmark.IntSet) *assembler {
	startOfPass := bookmark.Position{Pass: from.Pass}
	return &assembler{
		lane:        l,
		session:     session,
		usedNumbers: usedNumbers,
		losses:      from.EarlierLosses,
		drops:       dropWatch{lane: l, lastPassWithOutput: from.Pass},
		padding:     paddingWatch{lane: l, fromStartOfPass: from.Position == startOfPass},
		repeats:     repeatWatch{lane: l},
	}
}

// run handles the tasks in order. It returns the first error, or nil once the channel is closed.
func (a *assembler) run(tasks <-chan *task) error {
	for t := range tasks {
		if err := a.handle(t); err != nil {
			return err
		}
	}
	return nil
}

// handle waits for a task, and processes its result.
func (a *assembler) handle(t *task) error {
	if t.flush {
		return a.flush(t)
	}
	<-t.done
	if t.err != nil {
		return t.err
	}
	if err := a.drops.check(t.section); err != nil {
		return err
	}
	if a.lane.stream.Packed() {
		return a.packOrHoldBack(t)
	}
	return a.publish(t.section, t)
}

// packOrHoldBack packs and publishes a task's section. If the section has too few documents to pack well, it is held
// back instead, and merged with the next one.
func (a *assembler) packOrHoldBack(t *task) error {
	stream := a.lane.stream
	sec := t.section
	a.padding.countDocuments(sec)
	if a.heldBack != nil {
		a.heldBack.extend(sec)
		sec = a.heldBack
		a.heldBack = nil
	}
	rows := stream.planPackedRows(sec)
	if !stream.isReadyToPack(a.lane.set.Order, sec, len(rows)) {
		a.heldBack = sec
		// The lane limits the number of sections in flight. Stop counting this one, so that the next can start.
		a.lane.releasePermit(a.session)
		return nil
	}
	sec.pack(rows)
	a.padding.countPackedRows(len(rows), sec.tokens)
	a.padding.checkSoFar()
	return a.publish(sec, t)
}

// flush packs and publishes the section that was held back, if any. It is called at the end of each pass over the
// lane's files, so that a section never mixes documents from two passes.
func (a *assembler) flush(t *task) error {
	sec := a.heldBack
	if sec == nil {
		a.padding.endPass()
		return nil
	}
	a.heldBack = nil
	rows := a.lane.stream.planPackedRows(sec)
	sec.pack(rows)
	a.padding.countPackedRows(len(rows), sec.tokens)
	a.padding.endPass()
	return a.publish(sec, t)
}

// publish numbers the rows of a section, and adds the section to the lane. t is the task that finished it.
func (a *assembler) publish(sec *section, t *task) error {
	sec.numberRows(a.session.end, a.usedNumbers) // no lock is needed, because only this goroutine writes session.end
	sec.earlierLosses = a.losses
	a.losses = a.losses.Plus(sec.losses())
	a.repeats.count(sec)
	return a.lane.addSection(a.session, sec, t)
}
