package sampler

import (
	"cmp"
	"slices"
)

// This file restores the read position of each source in a [Staged] mixture. Every source has a queue of
// unread samples. A stage's schedule says how often each source was drawn, and a dealer assigns a queue's
// samples to those draws (see staged_queue.go). A time is a position counted across epochs. A component is
// a source with a positive weight in a stage. With streaming orders, a slot is one row of the global batch.

// dealers holds one dealer for each source of the last stage, for one seed.
type dealers struct {
	seed        uint64
	byComponent []dealer
}

// replay goes through the past stages, and removes the samples that they read from each source's queue.
// It returns dealers that continue from there.
func (o *staged) replay(seed uint64) *dealers {
	queues := map[uint64]sourceQueue{} // by Source.ID
	for i, s := range o.stages[:len(o.stages)-1] {
		o.updateQueues(queues, s, seed)
		schedule := o.schedule(s, seed)
		// atStart and atEnd return a source's draw counts so far, one per slot.
		atStart, atEnd := schedule.drawsBefore(s.start), schedule.drawsBefore(s.end)
		for component, p := range s.components {
			queue, present := queues[p.sourceID]
			switch {
			case !present:
				continue // the source is no longer in the mixture
			case s.alone: // the source was read directly, outside a mixture
				queue = queue.afterAlone(seed, s.end)
			case i == 0 && !o.evenly:
				// Without StreamingEvenly, the first stage ran without a dealer: each slot read on independently.
				queue = queue.afterSlots(atEnd(component))
			default:
				stageDealer := newDealer(queue, schedule, component, atStart(component))
				queue = stageDealer.rest(atEnd(component)) // the samples that it had not yet assigned
			}
			queues[p.sourceID] = queue
		}
	}

	// The last stage continues with what is left in the queues.
	last := o.last()
	o.updateQueues(queues, last, seed)
	schedule := o.schedule(last, seed)
	atStart := schedule.drawsBefore(last.start)
	result := &dealers{seed: seed}
	for component, p := range last.components {
		result.byComponent = append(result.byComponent, newDealer(queues[p.sourceID], schedule, component, atStart(component)))
	}
	return result
}

// updateQueues creates or updates the queues with the orders and row counts that the sources have in stage s.
func (o *staged) updateQueues(queues map[uint64]sourceQueue, s stage, seed uint64) {
	for _, source := range s.sources {
		id := uint64(source.ID)
		queue := queues[id] // as the previous stage left it, or the zero value for a new source
		queue.seed = sourceSeed(id, seed)
		queue.slots = max(1, o.global) // without streaming orders, global is 0 and there is a single slot
		// If the source grew in the middle of an epoch, read the new rows before starting the next epoch.
		added := source.Rows - queue.rows
		midEpoch := len(queue.partlyRead) > 0
		if added > 0 && midEpoch {
			addedOrder := cmp.Or(source.Added, Shuffled(added))
			firstNewRow := queue.rows
			appended := wholeEpoch(addedOrder, queue.seed, queue.epoch, queue.slots, firstNewRow)
			queue.partlyRead = append(slices.Clip(queue.partlyRead), appended)
		}
		queue.rows = source.Rows
		queue.order = cmp.Or(source.Order, Shuffled(source.Rows))
		queues[id] = queue
	}
}

// afterAlone returns what remains of an untouched queue after the source was read directly, outside a mixture,
// up to the given time. Such a source used the run's seed instead of its own.
func (q sourceQueue) afterAlone(seed uint64, time int) sourceQueue {
	n := q.order.Len()
	q.epoch = ceilDiv(time, n) // the first epoch that is completely unread
	if epoch, pos := time/n, time%n; pos > 0 {
		q.partlyRead = []unreadEpoch{restOfEpoch(q.order, seed, epoch, q.slots, pos)}
	}
	return q
}
