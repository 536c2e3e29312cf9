package sampler

import (
	"cmp"
	"slices"
)

// dealers is the dealers of the last stage, for a seed.
type dealers struct {
	seed        uint64
	byComponent []dealer
}

// replay goes through the stages, and takes from each source what it has given in them.
func (o *staged) replay(seed uint64) *dealers {
	queues := map[uint64]sourceQueue{} // by Source.ID
	for i, s := range o.stages[:len(o.stages)-1] {
		o.updateQueues(queues, s, seed)
		schedule := o.schedule(s, seed)
		atStart, atEnd := schedule.before(s.start), schedule.before(s.end)
		for component, p := range s.components {
			left, present := queues[p.index]
			switch {
			case !present:
				continue
			case s.alone:
				left = left.afterAlone(seed, s.end)
			case i == 0 && !o.evenly: // it was read as a slotMixture, or has only one slot
				left = left.afterSlots(atEnd(component))
			default:
				left = newDealer(left, schedule, component, atStart(component)).rest(atEnd(component))
			}
			queues[p.index] = left
		}
	}
	last := o.last()
	o.updateQueues(queues, last, seed)
	schedule := o.schedule(last, seed)
	atStart := schedule.before(last.start)
	t := &dealers{seed: seed}
	for component, p := range last.components {
		t.byComponent = append(t.byComponent, newDealer(queues[p.index], schedule, component, atStart(component)))
	}
	return t
}

// updateQueues gives the queues the orders that their sources have in a stage.
func (o *staged) updateQueues(queues map[uint64]sourceQueue, s stage, seed uint64) {
	for _, source := range s.sources {
		id := uint64(source.ID)
		next := queues[id]
		next.seed = sourceSeed(id, seed)
		next.slots = max(1, o.global)
		if added := source.Rows - next.rows; added > 0 && len(next.begun) > 0 {
			appended := wholeEpoch(cmp.Or(source.Added, Shuffled(added)), next.seed, next.epoch, next.slots, next.rows)
			next.begun = append(slices.Clip(next.begun), appended)
		}
		next.rows = source.Rows
		next.order = cmp.Or(source.Order, Shuffled(source.Rows))
		queues[id] = next
	}
}

// afterAlone returns what is left of a new queue after its order was read by itself, with the
// run's seed, until a time.
func (s sourceQueue) afterAlone(seed uint64, time int) sourceQueue {
	n := s.order.Len()
	s.epoch = steps(time, n)
	if time%n > 0 {
		s.begun = []unreadEpoch{restOfEpoch(s.order, seed, time/n, s.slots, time%n)}
	}
	return s
}
