package sampler

import (
	"slices"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/internal/base/intmath"
	"github.com/shardfeed/shardfeed/internal/rows/ordering"
)

// This file decides which sample a [Staged] mixture reads each time it draws from a source.
//
// Draws are made by slots. With streaming orders, a slot is one row of the global batch, which reads its own
// shards; otherwise there is a single slot. The mixture's schedule decides when each slot draws from the source.
// The source's queue lists its unread samples, epoch by epoch and slot by slot.
//
// The two are matched one epoch at a time. If the queue's first epoch has 100 samples, it serves the next 100 draws,
// whichever slots make them. A slot that draws more often than it has samples gets the leftovers of other slots.
// So no sample of the next epoch is read before this one is finished.

// An assigner matches the samples in one source's queue with the draws from that source during one stage.
type assigner struct {
	queue     sourceQueue
	schedule  ordering.Schedule
	component int // index of the source in the schedule's mixture

	// The schedule counts draws from the start of the run. The prior draws are those before the start of the stage.
	priorBySlot []int
	priorTotal  int
}

func newAssigner(queue sourceQueue, schedule ordering.Schedule, component int, priorBySlot []int) assigner {
	return assigner{queue, schedule, component, priorBySlot, intmath.Sum(priorBySlot)}
}

// An assignedEpoch holds one epoch of a dataset's unread samples, distributed so that each batch slot has exactly as
// many samples as it will draw.
type assignedEpoch struct {
	unreadEpoch
	firstDraw, endDraw []int // for each slot, the half-open range of draw numbers that this epoch covers
}

// assign distributes the unread samples of the dataset's i-th queued epoch among the batch slots, so that each slot
// gets exactly as many samples as the mixture will request from it.
func (a assigner) assign(i int) assignedEpoch {
	first := a.priorBySlot // the queue's first epoch begins where the stage does
	if i > 0 {
		first = a.drawsBeforeEpoch(i)
	}
	end := a.drawsBeforeEpoch(i + 1)
	numDraws := func(slot int) int { return end[slot] - first[slot] }
	samples := a.queue.epochAt(i).rebalance(numDraws) // moves leftovers to the slots that lack samples
	return assignedEpoch{unreadEpoch: samples, firstDraw: first, endDraw: end}
}

// drawsBeforeEpoch returns the number of samples that each batch slot will have drawn from the dataset by the start of
// its i-th queued epoch.
func (a assigner) drawsBeforeEpoch(i int) []int {
	return a.schedule.FirstDrawsBySlot(a.component, a.priorTotal+a.queue.samplesBefore(i))
}

// remainingQueue returns the queue of samples that are still unread after each batch slot has drawn draws[slot] samples
// from the dataset. The counts are measured from the start of the run.
func (a assigner) remainingQueue(draws []int) sourceQueue {
	consumed := intmath.Sum(draws) - a.priorTotal
	index := a.queue.epochIndexOf(consumed)
	if atEpochBoundary := consumed == a.queue.samplesBefore(index); atEpochBoundary {
		return a.queue.skipEpochs(index)
	}
	// The draws end within an epoch, whose unread samples go to the front of the queue.
	current := a.assign(index)
	restOfCurrent := current.skip(func(slot int) int { return draws[slot] - current.firstDraw[slot] })
	queue := a.queue.skipEpochs(index + 1)
	queue.partlyRead = slices.Concat([]unreadEpoch{restOfCurrent}, queue.partlyRead)
	return queue
}

// A drawReader looks up the sample index for each draw that a mixture makes from one dataset. It is safe for concurrent
// use.
type drawReader struct {
	assigner
	recent []atomic.Pointer[readableEpoch] // recently used epochs, because positions may be read in any order
}

// A readableEpoch is a cached epoch of a dataset's unread samples, together with the function that computes their
// indices.
type readableEpoch struct {
	assignedEpoch
	index  int                 // the epoch's index in the queue of unread samples
	lookup ordering.SlotLookup // returns the k-th sample of a batch slot
}

func newDrawReader(a assigner) *drawReader {
	epochsPerStep := a.queue.slots / a.queue.order.Len() // a tiny source goes through several epochs in one step
	cacheSize := min(64, 4+4*epochsPerStep)              // the epochs of about four steps
	return &drawReader{a, make([]atomic.Pointer[readableEpoch], cacheSize)}
}

// sample returns the index, within the dataset, of the sample that the mixture reads for draw d.
func (r *drawReader) sample(d ordering.Draw) int {
	// Guess the epoch from the approximate number of earlier draws by all slots, and then move to the right one.
	index := r.queue.epochIndexOf(max(0, d.EstimatedTotal-r.priorTotal))
	drawInSlot := d.Earlier // the number of earlier draws by this slot
	for {
		switch e := r.loadEpoch(index); {
		case drawInSlot < e.firstDraw[d.Slot]:
			index--
		case drawInSlot >= e.endDraw[d.Slot]:
			index++
		default:
			// The draw gets the k-th sample of homeSlot. That is d.Slot itself, unless the sample is a leftover.
			homeSlot, k := e.find(d.Slot, drawInSlot-e.firstDraw[d.Slot])
			return e.lookup(homeSlot, k)
		}
	}
}

// loadEpoch returns the epoch at the given index in the queue of unread samples, computing and caching it if necessary.
func (r *drawReader) loadEpoch(index int) *readableEpoch {
	entry := &r.recent[index%len(r.recent)]
	e := entry.Load()
	if e == nil || e.index != index {
		assigned := r.assign(index)
		e = &readableEpoch{assignedEpoch: assigned, index: index, lookup: assigned.newLookup()}
		entry.Store(e)
	}
	return e
}
