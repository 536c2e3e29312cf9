package sampler

import "fmt"

// Drawn returns how many samples a [Staged] order draws from each source in each of its stages, by
// Source.ID. The last stage ends at a position of an epoch. It is plumbing: see pipeline.Consumed.
//
// The stages need only their lengths, and the IDs and weights of their sources. slots is the global batch
// of streaming orders, or 0 without any, and evenly says that one of them is [StreamingEvenly].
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
		if given.Epoch < 0 || given.Epoch >= maxTime/mixture.n || given.Position < 0 {
			return nil, fmt.Errorf("sampler: the start of mixture stage %d is out of range (position %d of epoch %d)", i, given.Position, given.Epoch)
		}
		s := stage{mixture: mixture, start: given.Epoch*mixture.n + min(given.Position, mixture.n)}
		next := Stage{Epoch: epoch, Position: min(position, mixture.n)}
		if i+1 < len(stages) {
			next = stages[i+1]
		}
		if err := s.endAt(next); err != nil {
			return nil, err
		}
		schedule := o.schedule(s, seed)
		atStart, atEnd := schedule.before(s.start), schedule.before(s.end)
		drawn[i] = map[int]int{}
		for component, p := range s.components {
			drawn[i][int(p.index)] = total(atEnd(component)) - total(atStart(component))
		}
	}
	return drawn, nil
}
