package endless

import (
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/intmath"
	"github.com/shardfeed/shardfeed/internal/rows/ordering"
	"github.com/shardfeed/shardfeed/sampler"
)

// This file computes the batches of one rank of an [Order]. The rows of every step are divided twice:
// among the slots (independent sequences of samples), and among the ranks. Both get contiguous ranges of rows.
// For example, 8 rows may come from 4 slots and go to 2 ranks:
//
//	row    0 1 2 3 4 5 6 7
//	slot   0 0 1 1 2 2 3 3
//	rank   0 0 0 0 1 1 1 1
//
// An epoch may end with a short step, which has fewer rows than the global batch size. The tail policy says whether
// the ranks then pad their batches to the same size, drop rows to get the same size, or keep uneven sizes.
//
// A stage is a period of the run with constant settings. Only the current stage can be read.

// Rank is the part of an [Order] that one rank reads. Several goroutines may use it
// at once.
type Rank struct {
	order       *Order
	rank, world int
	tail        sampler.Tail
	state       stageState // the read positions at the start of the current stage
}

// Deal returns the part of the order that one rank reads. It replays the earlier stages to find each source's position.
func (o *Order) Deal(seed uint64, rank, world int, tail sampler.Tail) *Rank {
	return &Rank{order: o, rank: rank, world: max(1, world), tail: tail, state: o.replay(seed)}
}

// Steps returns the number of steps in an epoch, which is the same on all ranks.
func (r *Rank) Steps() int {
	o := r.order
	if r.tail == sampler.Drop && o.Len()%o.Global < r.world { // drop a short step that has fewer rows than there are ranks
		return o.Len() / o.Global
	}
	return intmath.CeilDiv(o.Len(), o.Global)
}

// Step returns the rank's samples for one step. They always come from the rank's own slots. If a short step needs
// padding, the rank repeats its last row. A rank without rows in that step uses the row that it will read next.
func (r *Rank) Step(epoch, index int) batch.Step {
	o := r.order
	step := o.stepAt(o.currentStage().stepStart(o.Global, epoch, index))
	result := batch.Step{Epoch: epoch, Index: index}
	first, end := r.firstRowInStep(step, r.rank), r.firstRowInStep(step, r.rank+1)
	for row := first; row < end; row++ {
		result.Samples = append(result.Samples, r.sampleInRow(step, row))
	}
	if step.rows() != o.Global {
		result.Samples, result.Padded = r.trimOrPad(step, result.Samples)
	}
	return result
}

// A globalStep describes the global batch of one training step in an [Order].
type globalStep struct {
	start  epochPos           // epoch and position of the batch's first row
	bySlot ordering.Partition // how many of the batch's rows each slot supplies
}

func (s globalStep) rows() int { return s.bySlot.Items }

// stepAt returns the layout of the global batch whose first row is at start.
func (o *Order) stepAt(start epochPos) globalStep {
	return globalStep{start, o.currentStage().partitionStep(o.Global, o.Slots, start)}
}

// sampleInRow returns the sample index for the given row of step's global batch.
func (r *Rank) sampleInRow(step globalStep, row int) int {
	slot := step.bySlot.PartOf(row)
	return r.sampleInSlot(step, slot, row-step.bySlot.ItemsBefore(slot))
}

// sampleInSlot returns the index of the i-th sample in one slot (share of the global batch) of a training step. It
// returns -1 if the step precedes the latest change to the run's settings, because only later steps can be looked up.
func (r *Rank) sampleInSlot(step globalStep, slot, i int) int {
	o := r.order
	stage := o.currentStage()
	if stage.beginsAfter(step.start) {
		return -1
	}
	inEarlierSteps := stage.rowsReadBySlot(o.Slots, slot, step.start)
	source, sample := r.state.sample(slot, inEarlierSteps+i)
	return o.Sources[source].First + sample
}

// trimOrPad resizes this rank's batch in the incomplete last step of an epoch, dropping or repeating samples according
// to the [sampler.Tail] policy. It returns the resized batch and the number of padding samples.
func (r *Rank) trimOrPad(step globalStep, samples []int) (_ []int, padded int) {
	size := r.lastBatchSize(step)
	if len(samples) >= size {
		return samples[:size], 0
	}
	firstSlot, _ := r.slotRange()
	padding := r.sampleInSlot(step, firstSlot, 0) // for a rank without samples: the one that it will read next
	if len(samples) > 0 {
		padding = samples[len(samples)-1]
	}
	padded = size - len(samples)
	return append(samples, slices.Repeat([]int{padding}, padded)...), padded
}

// lastBatchSize returns this rank's batch size, after padding or dropping rows, in an epoch's incomplete last step. The
// result is at least 1.
func (r *Rank) lastBatchSize(step globalStep) int {
	rows := make([]int, r.world)
	for rank := range rows {
		rows[rank] = r.firstRowInStep(step, rank+1) - r.firstRowInStep(step, rank)
	}
	size := rows[r.rank]
	switch r.tail {
	case sampler.Pad: // match the largest batch, but never exceed this rank's full batch
		size = min(slices.Max(rows), sampler.PerRank(r.order.Global, r.world, r.rank))
	case sampler.Drop:
		size = slices.Min(rows)
	}
	return max(1, size)
}

// firstRowInFullBatch returns the index of a rank's first row within a full global batch.
func (r *Rank) firstRowInFullBatch(rank int) int {
	// Every rank has the same number of rows, except that the first few have one more.
	rowsPerRank, ranksWithExtraRow := r.order.Global/r.world, r.order.Global%r.world
	return rank*rowsPerRank + min(rank, ranksWithExtraRow)
}

// slotRange returns the range [first, end) of the global batch's slots that this rank reads.
func (r *Rank) slotRange() (first, end int) {
	o := r.order
	// Scale the rank's range of rows by Slots/Global, rounding outward.
	first = ordering.MulDiv(r.firstRowInFullBatch(r.rank), o.Slots, o.Global)
	end = ordering.MulDivCeil(r.firstRowInFullBatch(r.rank+1), o.Slots, o.Global)
	return first, end
}

// firstRowInStep returns the index of rank's first row in step's global batch. If the batch is incomplete, each rank's
// range shrinks proportionally, so that the rank keeps reading from the same files.
func (r *Rank) firstRowInStep(step globalStep, rank int) int {
	o := r.order
	row := r.firstRowInFullBatch(rank)
	if o.currentStage().rotatesExtraRows() {
		// The slots take turns supplying the extra rows: 4 slots supply 6 rows as 2 1 2 1, and next as 1 2 1 2.
		// As slots have no fixed size, start at the same fraction of this step as of a full batch: row/Global.
		return step.bySlot.ItemsBeforeFraction(row, o.Global)
	}
	// Otherwise, all slots have the same size in a full batch. Find the slot in which the rank starts there, and start
	// at the same fraction of that slot in this step. For example, if the slot shrinks from 4 rows to 2, row 2 becomes
	// 1.
	rowsPerSlot := o.Global / o.Slots
	slot, rowInSlot := row/rowsPerSlot, row%rowsPerSlot
	scaledRowInSlot := intmath.CeilDiv(rowInSlot*step.bySlot.Size(slot), rowsPerSlot)
	return step.bySlot.ItemsBefore(slot) + scaledRowInSlot
}
