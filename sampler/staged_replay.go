package sampler

import (
	"cmp"
	"slices"

	"github.com/shardfeed/shardfeed/internal/rows/ordering"
)

// This file restores the read position of each source in a [Staged] mixture, by replaying the past stages.
//
// Every source has a queue of unread samples. A stage's schedule says how often the stage drew from each
// of its components (the sources with a positive weight), and an assigner matches those draws with a queue's
// samples. Draws are counted per slot. With streaming orders, a slot is one row of the global batch;
// otherwise there is a single slot.

// A replayResult holds the state for continuing a mixture after its weights or datasets have changed.
type replayResult struct {
	seed      uint64            // the seed that this state was computed for
	schedule  ordering.Schedule // chooses the dataset to read at each position
	assigners []assigner        // one per dataset; chooses among its unread samples
}

// sourceQueues holds the queue of each source, by Source.ID.
type sourceQueues map[uint64]sourceQueue

// replay reconstructs which samples of each dataset are still unread after the run's completed stages. It returns the
// state from which the current stage continues.
func (o *stagedMixture) replay(seed uint64) *replayResult {
	slots := max(1, o.global) // o.global is the global batch size of the streaming orders, or 0 without any
	queues := sourceQueues{}
	for i, past := range o.stages[:len(o.stages)-1] {
		// past.sources omits the sources that the last stage no longer has, so those never get a queue.
		queues.update(past.sources, slots, seed)
		o.removeReadSamples(queues, i, seed)
	}

	last := o.lastStage()
	queues.update(last.sources, slots, seed)
	result := &replayResult{seed: seed, schedule: ordering.NewSchedule(last.mix, o.global, o.evenly, seed)}
	drawsAtStart := result.schedule.DrawsBefore(last.startPos)
	for i, c := range last.components {
		result.assigners = append(result.assigners, newAssigner(queues[c.sourceID], result.schedule, i, drawsAtStart(i)))
	}
	return result
}

// update prepares each source's queue of unread samples after the mixture changes. It creates queues for new sources,
// and applies the current sampling order and row count to existing ones.
func (queues sourceQueues) update(sources []Source, slots int, seed uint64) {
	for _, source := range sources {
		id := uint64(source.ID)
		queue := queues[id] // as the previous stage left it, or the zero value for a new source
		queue.seed = ordering.SourceSeed(id, seed)
		queue.slots = slots
		// If the source grew in the middle of an epoch, queue its new rows as a short extra epoch, so that they are
		// read before the next whole one.
		added := source.Rows - queue.rows
		midEpoch := len(queue.partlyRead) > 0
		if added > 0 && midEpoch {
			addedOrder := cmp.Or(source.Added, Shuffled(added))
			firstNewRow := queue.rows
			appended := wholeEpoch(addedOrder, queue.seed, queue.firstWholeEpoch, slots, firstNewRow)
			queue.partlyRead = append(slices.Clip(queue.partlyRead), appended)
		}
		queue.rows = source.Rows
		queue.order = cmp.Or(source.Order, Shuffled(source.Rows))
		queues[id] = queue
	}
}

// removeReadSamples advances each dataset's queue past the samples that were read during the stage at stageIndex.
func (o *stagedMixture) removeReadSamples(queues sourceQueues, stageIndex int, seed uint64) {
	s := o.stages[stageIndex]
	schedule := ordering.NewSchedule(s.mix, o.global, o.evenly, seed)
	drawsAtStart, drawsAtEnd := schedule.DrawsBefore(s.startPos), schedule.DrawsBefore(s.endPos)
	// The first stage normally ran as a plain mixture, in which each slot reads its own samples without an assigner.
	// With a StreamingEvenly order (o.evenly), it used assigners like the later stages.
	wasPlainMixture := stageIndex == 0 && !o.evenly
	for i, c := range s.components {
		queue, hasQueue := queues[c.sourceID]
		if !hasQueue { // the source was removed, and will not be read again
			continue
		}
		switch {
		case s.alone: // the stage read its only source directly, outside a mixture
			queue = queue.skipStandaloneReads(seed, s.endPos)
		case wasPlainMixture:
			queue = queue.skipPerSlot(drawsAtEnd(i))
		default:
			queue = newAssigner(queue, schedule, i, drawsAtStart(i)).remainingQueue(drawsAtEnd(i))
		}
		queues[c.sourceID] = queue
	}
}
