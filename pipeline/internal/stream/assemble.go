package stream

import (
	"fmt"

	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
	"github.com/shardfeed/shardfeed/pipeline/internal/groups"
)

// assembler is the last stage in producing the rows of a lane (one of a stream's independent sequences of rows).
// It receives chunks of transformed documents, called sections, from tasks that run in parallel. It takes them in
// order, packs the documents into fixed-length rows if the stream is packed, and hands the rows to the lane.
//
// It also keeps statistics for warnings, per pass over the lane's files. After a resume with a changed stream,
// a lane first reads leftover rows, called its backlog. A backlog is not typical of the data, so it is ignored
// when judging how many rows the transform drops.
type assembler struct {
	lane    *lane
	session *readSession // the session that receives the sections

	holes    bookmark.Runs   // row numbers to skip, because they were delivered before the stream changed
	losses   bookmark.Losses // the documents that the lane has dropped so far
	heldBack *laneSection    // a section that needs more documents before it is packed, or nil

	packingStats packingStats // for the warning about padding
	passCounter  passCounter  // for the warning about rows that repeat early

	lastPassWithOutput int // the last pass that produced a row; initially the starting pass
	droppedRows        int // the number of input rows read since the last output row
}

// newAssembler returns an assembler for a session that starts at the saved position from.
func newAssembler(l *lane, session *readSession, from bookmark.Bookmark, holes bookmark.Runs) *assembler {
	startOfPass := bookmark.Position{Pass: from.Pass}
	return &assembler{
		lane:               l,
		session:            session,
		holes:              holes,
		losses:             from.Losses,
		packingStats:       packingStats{fromStart: from.Position == startOfPass},
		lastPassWithOutput: from.Pass,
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

// handle waits for a task, and processes its result. Throughout this file, afterLostFile is only passed on to
// the lane. It means that a missing file was skipped, so the rows may differ from those in the saved state.
func (a *assembler) handle(t *task) error {
	if t.flush {
		return a.flush(t.afterLostFile)
	}
	<-t.done
	if t.err != nil {
		return t.err
	}
	if err := a.checkProgress(t.section); err != nil {
		return err
	}
	if a.lane.stream.Packed() {
		return a.packOrHoldBack(t.section, t.afterLostFile)
	}
	return a.publish(t.section, t.afterLostFile)
}

// packOrHoldBack packs and publishes a section. If the section has too few documents to pack well, it is held
// back instead, and merged with the next one.
func (a *assembler) packOrHoldBack(sec *laneSection, afterLostFile bool) error {
	if !sec.InBacklog() {
		a.packingStats.inputs += sec.inputs
		a.packingStats.documents += len(sec.pieces)
	}
	if a.heldBack != nil {
		a.heldBack.extend(sec)
		sec = a.heldBack
		a.heldBack = nil
	}
	rows := a.lane.stream.planPackedRows(sec)
	if !a.lane.stream.isComplete(a.lane.order, sec, len(rows)) {
		a.heldBack = sec
		// The lane limits the number of sections in progress. Stop counting this one, so that the next can start.
		a.lane.release(a.session)
		return nil
	}
	const passEnded = false
	a.pack(sec, rows, passEnded)
	return a.publish(sec, afterLostFile)
}

// flush packs and publishes the section that was held back, if any, and resets the packing statistics. It is
// called at the end of each list of files, so that a section never mixes documents from two passes.
func (a *assembler) flush(afterLostFile bool) error {
	defer func() { a.packingStats = packingStats{fromStart: true} }()
	const passEnded = true
	sec := a.heldBack
	if sec == nil {
		a.lane.stream.warnOfPadding(a.lane.order, a.packingStats, passEnded)
		return nil
	}
	a.heldBack = nil
	sec.reservations = 0 // packOrHoldBack has already stopped counting the section as in progress
	a.pack(sec, a.lane.stream.planPackedRows(sec), passEnded)
	return a.publish(sec, afterLostFile)
}

// pack arranges the documents of a section into the given rows, and warns if there is too much padding.
func (a *assembler) pack(sec *laneSection, rows [][]groups.Segment, passEnded bool) {
	sec.pack(rows)
	if len(rows) > 0 {
		a.packingStats.sections++
	}
	a.packingStats.rows += len(rows)
	a.packingStats.tokens += sec.tokens
	a.lane.stream.warnOfPadding(a.lane.order, a.packingStats, passEnded)
}

// publish numbers the rows of a finished section, and adds the section to the lane.
func (a *assembler) publish(sec *laneSection, afterLostFile bool) error {
	sec.numberRows(a.session.end, a.holes) // no lock is needed, because only this goroutine writes session.end
	sec.losses = a.losses                  // the total before this section
	a.losses = a.losses.Plus(sec.ownLosses())
	a.lane.countRowsOfPass(&a.passCounter, sec)
	return a.lane.add(a.session, sec, afterLostFile)
}

// manyDropped is how many consecutive rows a filter may drop before it is suspected of dropping
// everything.
const manyDropped = 1_000_000

// checkProgress detects a transform that drops every row. It warns after manyDropped input rows without output,
// and returns an error once the lane has read all of the stream's files without output.
func (a *assembler) checkProgress(sec *laneSection) error {
	stream := a.lane.stream
	hasOutput := len(sec.pieces) > 0
	if stream.Packed() && sec.tokens == 0 { // empty documents fill no packed row
		hasOutput = false
	}
	// It is normal for a backlog to contain only rows that the transform drops.
	if hasOutput || sec.InBacklog() {
		a.lastPassWithOutput = sec.Pass
		a.droppedRows = 0
		return nil
	}
	// Files rotate among the lanes with each pass, so this lane has seen them all only after maxEmptyPasses passes.
	if sec.Pass > a.lastPassWithOutput+a.lane.order.maxEmptyPasses() {
		return stream.noRowsError("the input files")
	}
	alreadyWarned := a.droppedRows >= manyDropped
	a.droppedRows += sec.inputs
	if a.droppedRows >= manyDropped && !alreadyWarned {
		stream.Options.Warn(fmt.Sprintf("%s: loading is stalled because %d consecutive input rows produced no output "+
			"(now reading file %s); exclude files whose rows are all filtered out", stream.name, manyDropped, sec.file))
	}
	return nil
}
