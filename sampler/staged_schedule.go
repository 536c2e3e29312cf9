package sampler

import "slices"

// schedule says which component of a mixture each position draws from, for one seed. It counts the draws
// of a component for each slot. A mixture without slotted orders has one slot.
//
// A time is a position that is counted across epochs.
type schedule interface {
	// epoch returns the draw at each position of an epoch.
	epoch(epoch int) func(pos int) draw
	// before returns a function that counts the draws of a component before a time, by slot.
	before(time int) func(component int) []int
	// first counts the first n draws of a component, by slot.
	first(component, n int) []int
}

// draw is a position at which a component gives a sample.
type draw struct {
	component, slot int
	earlier         int // draws of the component in this slot
	about           int // about how many it had in all slots
}

// schedule returns the schedule of a stage.
func (o *staged) schedule(s stage, seed uint64) schedule {
	if o.global == 0 {
		return roundSchedule{s.mixture, seed}
	}
	inSlots := slotMixture{s.mixture, o.global}
	return slotSchedule{inSlots, inSlots.tree(seed, o.evenly)}
}

// roundSchedule is the schedule of a mixture without slotted orders.
type roundSchedule struct {
	*mixture
	seed uint64
}

func (s roundSchedule) epoch(epoch int) func(pos int) draw {
	picks := s.picks(s.seed, epoch)
	return func(pos int) draw {
		component, k := picks.at(pos)
		k += epoch * s.inEpoch(s.components[component])
		return draw{component: component, earlier: k, about: k}
	}
}

func (s roundSchedule) before(time int) func(component int) []int {
	epoch, pos := time/s.n, time%s.n
	counts := make([]int, len(s.components))
	for i, p := range s.components {
		counts[i] = epoch*s.inEpoch(p) + pos/s.round*p.round
	}
	for _, pick := range s.picks(s.seed, epoch).ofRound(pos / s.round)[:pos%s.round] {
		counts[pick.component]++
	}
	return func(component int) []int { return []int{counts[component]} }
}

func (s roundSchedule) first(_, n int) []int { return []int{n} }

// slotSchedule is the schedule of a slotMixture.
type slotSchedule struct {
	slotMixture
	tree tree
}

func (s slotSchedule) epoch(epoch int) func(pos int) draw {
	return func(pos int) draw { return s.at(epoch*s.n + pos) }
}

func (s slotSchedule) at(time int) draw {
	g, pos := grid{s.n, s.global, time / s.n}, time%s.n
	slot := g.slot(pos)
	component, k := s.tree.pick(slot, g.earlier(slot)+pos/g.slots)
	return draw{component: component, slot: slot, earlier: k, about: mulDiv(time, s.components[component].Weight, s.sum)}
}

func (s slotSchedule) before(time int) func(component int) []int {
	if time == 0 { // most runs have no other stage
		return func(int) []int { return make([]int, s.global) }
	}
	g := grid{s.n, s.global, time / s.n}
	steps := make([]int, s.global)
	for slot := range steps {
		steps[slot] = g.earlier(slot) + g.count(slot, time%s.n)
	}
	return func(component int) []int {
		counts := slices.Clone(steps)
		s.tree.leaves[component].count(counts)
		return counts
	}
}

// first starts at the time that the component's share predicts, and goes forward or back from there.
func (s slotSchedule) first(component, n int) []int {
	time := mulDiv(n, s.sum, s.components[component].Weight)
	counts := s.before(time)(component)
	missing := n - total(counts)
	for ; missing > 0; time++ {
		if d := s.at(time); d.component == component {
			counts[d.slot]++
			missing--
		}
	}
	for ; missing < 0; time-- {
		if d := s.at(time - 1); d.component == component {
			counts[d.slot]--
			missing++
		}
	}
	return counts
}

func total(counts []int) (sum int) {
	for _, n := range counts {
		sum += n
	}
	return sum
}
