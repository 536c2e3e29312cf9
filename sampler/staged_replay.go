package sampler

import (
	"cmp"
	"slices"
)

// This file restores the read position of each source in a [Staged] mixture. Every source has a queue of
// unread samples. A stage's schedule says how often each source was drawn, and a dealer assigns a queue's
// samples to those draws (see staged_queue.go). A time is a position counted across epochs.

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
		atStart, atEnd := schedule.before(s.start), schedule.before(s.end)
		for component, p := range s.components {
			queue, present := queues[p.index]
			switch {
			case !present:
				continue // the source is no longer in the mixture
			case s.alone:
				queue = queue.afterAlone(seed, s.end)
			case i == 0 && !o.evenly:
				// The first stage ran as a plain Mixture, which does not use a dealer.
				queue = queue.afterSlots(atEnd(component))
			default:
				queue = newDealer(queue, schedule, component, atStart(component)).rest(atEnd(component))
			}
			queues[p.index] = queue
		}
	}
	last := o.last()
	o.updateQueues(queues, last, seed)
	schedule := o.schedule(last, seed)
	atStart := schedule.before(last.start)
	result := &dealers{seed: seed}
	for component, p := range last.components {
		result.byComponent = append(result.byComponent, newDealer(queues[p.index], schedule, component, atStart(component)))
	}
	return result
}

// updateQueues creates or updates the queues with the orders and row counts that the sources have in stage s.
func (o *staged) updateQueues(queues map[uint64]sourceQueue, s stage, seed uint64) {
	for _, source := range s.sources {
		id := uint64(source.ID)
		queue := queues[id]
		queue.seed = sourceSeed(id, seed)
		queue.slots = max(1, o.global)
		// If the source grew in the middle of an epoch, read the new rows before starting the next epoch.
		if added := source.Rows - queue.rows; added > 0 && len(queue.partlyRead) > 0 {
			appended := wholeEpoch(cmp.Or(source.Added, Shuffled(added)), queue.seed, queue.epoch, queue.slots, queue.rows)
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
	q.epoch = ceilDiv(time, n)
	if time%n > 0 {
		q.partlyRead = []unreadEpoch{restOfEpoch(q.order, seed, time/n, q.slots, time%n)}
	}
	return q
}
