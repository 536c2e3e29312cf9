package sampler

import "slices"

// A schedule decides which component (dataset) of a mixture each position draws from, for one seed.
//
// Draws are counted per slot. With streaming orders, a slot is one row of the global batch, and each slot
// mixes the components independently. Otherwise there is a single slot.
//
// A time is a position counted across epochs: epoch*length + position.
type schedule interface {
	// epoch returns a function that computes the draw at each position of an epoch.
	epoch(epoch int) func(pos int) draw
	// drawsBefore returns a function that counts how often each slot drew from a component before the given time.
	drawsBefore(time int) func(component int) []int
	// firstDrawsBySlot returns how many of the first n draws from a component were made by each slot.
	firstDrawsBySlot(component, n int) []int
}

// A draw is the event of one slot taking one sample from a component.
type draw struct {
	component, slot int
	earlier         int // number of earlier draws from the component by this slot
	estimatedTotal  int // estimated number of earlier draws from the component by all slots
}

// schedule returns the schedule of a stage.
func (o *staged) schedule(s stage, seed uint64) schedule {
	if o.global == 0 { // no source has a streaming order
		return roundSchedule{s.mixture, seed}
	}
	// Each of the o.global slots picks its components with a binary tree, which has one leaf per component.
	// o.evenly selects a variant of the tree that is more accurate with many components.
	inSlots := slotMixture{s.mixture, o.global}
	return slotSchedule{inSlots, inSlots.tree(seed, o.evenly)}
}

// roundSchedule is the schedule of a mixture without streaming orders. Each epoch repeats a fixed
// pattern of picks, called a round.
type roundSchedule struct {
	*mixture // n is its epoch length
	seed     uint64
}

func (s roundSchedule) epoch(epoch int) func(pos int) draw {
	picks := s.picks(s.seed, epoch)
	return func(pos int) draw {
		component, earlierInEpoch := picks.at(pos)
		earlier := epoch*s.samplesPerEpoch(s.components[component]) + earlierInEpoch
		return draw{component: component, earlier: earlier, estimatedTotal: earlier}
	}
}

func (s roundSchedule) drawsBefore(time int) func(component int) []int {
	epoch, pos := time/s.n, time%s.n
	round, posInRound := pos/s.roundLen, pos%s.roundLen
	// Count the completed epochs and rounds, and then the picks so far in the current round.
	counts := make([]int, len(s.components))
	for i, p := range s.components {
		counts[i] = epoch*s.samplesPerEpoch(p) + round*p.perRound
	}
	for _, pick := range s.picks(s.seed, epoch).ofRound(round)[:posInRound] {
		counts[pick.component]++
	}
	return func(component int) []int { return []int{counts[component]} }
}

func (s roundSchedule) firstDrawsBySlot(_, n int) []int { return []int{n} }

// slotSchedule is the schedule of a mixture with streaming orders. The tree picks each slot's next component.
type slotSchedule struct {
	slotMixture // n is its epoch length, and global is its number of slots
	tree        tree
}

func (s slotSchedule) epoch(epoch int) func(pos int) draw {
	return func(pos int) draw { return s.at(epoch*s.n + pos) }
}

// at returns the draw at the given time.
func (s slotSchedule) at(time int) draw {
	epoch, pos := time/s.n, time%s.n
	// The grid divides an epoch's positions among the slots. The slots take turns at getting the remainder,
	// so the division depends on the epoch, which the grid calls its turn.
	g := grid{n: s.n, slots: s.global, turn: epoch}
	slot, step := g.slotOfPosition(pos), pos/g.slots
	drawsOfSlot := g.rowsInEarlierTurns(slot) + step // in earlier epochs and in this one, from all components
	component, earlier := s.tree.pick(slot, drawsOfSlot)
	estimate := mulDiv(time, s.components[component].Weight, s.sum) // time * weight / sum of weights
	return draw{component: component, slot: slot, earlier: earlier, estimatedTotal: estimate}
}

func (s slotSchedule) drawsBefore(time int) func(component int) []int {
	if time == 0 { // fast path for the common case of a single stage
		return func(int) []int { return make([]int, s.global) }
	}
	epoch, pos := time/s.n, time%s.n
	g := grid{n: s.n, slots: s.global, turn: epoch}
	allDraws := make([]int, s.global) // each slot's draws from all components
	for slot := range allDraws {
		allDraws[slot] = g.rowsInEarlierTurns(slot) + g.countBefore(slot, pos)
	}
	return func(component int) []int {
		counts := slices.Clone(allDraws)
		s.tree.leaves[component].count(counts) // in place, reduces each count to the draws from this component
		return counts
	}
}

// firstDrawsBySlot estimates when the component is drawn for the n-th time: with a quarter of the total weight,
// at about time 4n. From there, it walks forward or backward until the count is exact.
func (s slotSchedule) firstDrawsBySlot(component, n int) []int {
	time := mulDiv(n, s.sum, s.components[component].Weight)
	counts := s.drawsBefore(time)(component)
	missing := n - total(counts) // negative if the estimated time is too late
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
