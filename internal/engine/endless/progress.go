package endless

import "github.com/shardfeed/shardfeed/internal/base/intmath"

// This file reports how far an [Order] has read each of its sources. A stream's rows are stored in lanes
// (sequences of files), and read by slots (independent sequences of samples) that each advance at their own rate.

// Taken returns how many rows of each source all ranks together consumed before the given step.
// The counts include rows omitted by [sampler.Drop], but not padding.
func (r *Rank) Taken(epoch, step int) []int {
	rows := make([]int, len(r.order.Sources))
	for source, bySlot := range r.rowsRead(epoch, step) {
		// bySlot restarts at 0 when a resume redistributes the source among the slots. rowsBeforeReset has the earlier
		// rows.
		rows[source] = r.state.sources[source].rowsBeforeReset + intmath.Sum(bySlot)
	}
	return rows
}

// Passed returns a low-water mark for each lane of each stream: all rows below it were read before
// the given step. Slots advance at slightly different rates, so a few later rows may have been read too.
func (r *Rank) Passed(epoch, step int) (bySource [][]int) {
	for source, bySlot := range r.rowsRead(epoch, step) {
		bySource = append(bySource, r.lowWaterMarks(source, bySlot))
	}
	return bySource
}

// Reached returns a high-water mark for each lane of each stream: one more than the highest row that any
// rank read before the given step, or 0. Some rows between Passed and Reached are still unread.
// For example, if rows 0, 1, 2 and 5 of a lane were read, Reached is 6. Passed is 3 or less, because it follows
// the slowest slot.
func (r *Rank) Reached(epoch, step int) (bySource [][]int) {
	for source, bySlot := range r.rowsRead(epoch, step) {
		reached := r.lowWaterMarks(source, bySlot)
		r.visitRowsAboveLowWater(source, bySlot, func(lane, row int) { reached[lane] = max(reached[lane], row+1) })
		bySource = append(bySource, reached)
	}
	return bySource
}

// Ahead lists, for each lane of each stream, the rows between Passed and Reached that were read before
// the given step, in no particular order.
func (r *Rank) Ahead(epoch, step int) (bySource [][][]int) {
	for source, bySlot := range r.rowsRead(epoch, step) {
		ahead := make([][]int, r.order.Sources[source].Lanes)
		r.visitRowsAboveLowWater(source, bySlot, func(lane, row int) { ahead[lane] = append(ahead[lane], row) })
		bySource = append(bySource, ahead)
	}
	return bySource
}

// rowsRead returns the number of rows read before the given step, indexed by data source and then by batch slot.
func (r *Rank) rowsRead(epoch, step int) [][]int {
	o := r.order
	stage := o.currentStage()
	start := stage.stepStart(o.Global, epoch, step)
	rowsInStage := make([]int, r.state.slots())
	for slot := range rowsInStage {
		rowsInStage[slot] = stage.rowsReadBySlot(o.Slots, slot, start)
	}
	return r.state.rowsRead(rowsInStage) // converts the totals per slot to counts per source and slot
}

// lowWaterMarks returns, for each parallel reader of a data source, a row number below which all rows have been
// consumed. rowsBySlot counts the source's rows consumed by each slot (share of the global batch).
func (r *Rank) lowWaterMarks(source int, rowsBySlot []int) []int {
	// The lanes are read in rounds. In one round, each of the slots that the stream began with reads one row. (A resume
	// may since have split these original slots into more.) The slowest slot decides how many rounds are complete:
	// if two slots have read 5 and 7 rows, 5 rounds are.
	progress := &r.state.sources[source]
	completeRounds := progress.lowWaterMark(rowsBySlot, nil) // nil: no callback for the rows of later rounds
	return r.order.Sources[source].laneRowsAfter(progress.originalSlots(), completeRounds)
}

// visitRowsAboveLowWater calls visit for each consumed row of a data source that is at or above the low-water mark of
// its lane (parallel reader). Such rows exist because the slots of the global batch advance at different rates.
// rowsBySlot counts the rows consumed by each slot.
func (r *Rank) visitRowsAboveLowWater(source int, rowsBySlot []int, visit func(lane, row int)) {
	if isStream := r.order.Sources[source].Lanes > 0; isStream {
		// A sample is lane*LaneRows + row.
		visitSampleAhead := func(sample int) { visit(sample/LaneRows, sample%LaneRows) }
		// While lowWaterMark counts the complete rounds, it visits the samples of later rounds. The count is not
		// needed.
		_ = r.state.sources[source].lowWaterMark(rowsBySlot, visitSampleAhead)
	}
}
