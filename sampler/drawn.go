package sampler

import "fmt"

// Drawn counts the samples that a [Staged] order has drawn up to the given epoch and position.
// result[i][id] is the count for the source with that Source.ID in stage i. Programs should use
// pipeline.Consumed instead.
//
// The sources only need an ID and a weight, and every stage must have a Length. If the sources use
// streaming orders, slots is their global batch size, and evenly reports whether any of them is
// [StreamingEvenly]. Otherwise slots is 0.
//
// Deprecated: This is shardfeed's own plumbing. It keeps working, but programs don't need it.
func Drawn(stages []Stage, slots int, evenly bool, seed uint64, epoch, position int) ([]map[int]int, error) {
	o := &staged{global: slots, evenly: evenly}
	drawn := make([]map[int]int, len(stages))
	for i, given := range stages {
		mixture, err := pastMixture(given)
		if err != nil {
			return nil, err
		}
		// mixture.n is the epoch length. Stages start and end at times, epoch*length + position,
		// which must stay below maxTime to avoid overflow.
		if given.Epoch < 0 || given.Epoch >= maxTime/mixture.n || given.Position < 0 {
			return nil, fmt.Errorf("sampler: mixture stage %d cannot start at position %d of epoch %d: "+
				"the position must not be negative, and the epoch must be between 0 and %d",
				i, given.Position, given.Epoch, maxTime/mixture.n-1)
		}
		// A stage ends where the next one starts. The last one ends at the requested position.
		s := stage{mixture: mixture, start: given.Epoch*mixture.n + min(given.Position, mixture.n)}
		next := Stage{Epoch: epoch, Position: min(position, mixture.n)}
		if i+1 < len(stages) {
			next = stages[i+1]
		}
		if err := s.endAt(next); err != nil {
			return nil, err
		}
		// Subtract each source's draws before the stage's start from its draws before the stage's end.
		// The schedule decides which source each position reads. It counts draws per slot, so add those up.
		schedule := o.schedule(s, seed)
		atStart, atEnd := schedule.drawsBefore(s.start), schedule.drawsBefore(s.end)
		drawn[i] = map[int]int{}
		for component, p := range s.components {
			drawn[i][int(p.sourceID)] = total(atEnd(component)) - total(atStart(component))
		}
	}
	return drawn, nil
}
