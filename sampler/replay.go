package sampler

import (
	"cmp"
	"slices"
)

// taps is the taps of the last stage, for a seed.
type taps struct {
	seed   uint64
	byPart []tap
}

// replay goes through the stages, and takes from each source what it has given in them.
func (o *staged) replay(seed uint64) *taps {
	supplies := map[uint64]supply{} // by Source.ID
	for i, s := range o.stages[:len(o.stages)-1] {
		o.restock(supplies, s, seed)
		schedule := o.schedule(s, seed)
		atStart, atEnd := schedule.before(s.start), schedule.before(s.end)
		for part, p := range s.parts {
			left, present := supplies[p.index]
			switch {
			case !present:
				continue
			case s.alone:
				left = left.afterAlone(seed, s.end)
			case i == 0 && !o.evenly: // it was read as a slotMixture, or has only one slot
				left = left.afterSlots(atEnd(part))
			default:
				left = newTap(left, schedule, part, atStart(part)).rest(atEnd(part))
			}
			supplies[p.index] = left
		}
	}
	last := o.last()
	o.restock(supplies, last, seed)
	schedule := o.schedule(last, seed)
	atStart := schedule.before(last.start)
	t := &taps{seed: seed}
	for part, p := range last.parts {
		t.byPart = append(t.byPart, newTap(supplies[p.index], schedule, part, atStart(part)))
	}
	return t
}

// restock gives the supplies the orders that their sources have in a stage.
func (o *staged) restock(supplies map[uint64]supply, s stage, seed uint64) {
	for _, source := range s.sources {
		id := uint64(source.ID)
		next := supplies[id]
		next.seed = sourceSeed(id, seed)
		next.slots = max(1, o.global)
		if added := source.Rows - next.rows; added > 0 && len(next.begun) > 0 {
			appended := wholePass(cmp.Or(source.Added, Shuffled(added)), next.seed, next.epoch, next.slots, next.rows)
			next.begun = append(slices.Clip(next.begun), appended)
		}
		next.rows = source.Rows
		next.order = cmp.Or(source.Order, Shuffled(source.Rows))
		supplies[id] = next
	}
}

// afterAlone returns what is left of a new supply after its order was read by itself, with the
// run's seed, until a time.
func (s supply) afterAlone(seed uint64, time int) supply {
	n := s.order.Len()
	s.epoch = steps(time, n)
	if time%n > 0 {
		s.begun = []pass{passFrom(s.order, seed, time/n, s.slots, time%n)}
	}
	return s
}
