package sampler

import (
	"sort"

	"github.com/shardfeed/shardfeed/internal/base/intmath"
)

// A schedule decides which component (dataset) of a mixture each position draws from, for one seed.
//
// Draws are counted per slot. With streaming orders, a slot is one row of the global batch, and each slot
// mixes the components independently. Otherwise there is a single slot.
//
// An absolute position (absPos) is counted across epochs: epoch*length + position.
type schedule interface {
	// epoch returns a function that computes the draw at each position of an epoch.
	epoch(epoch int) func(pos int) draw
	// drawsBefore counts the draws before absPos.
	drawsBefore(absPos int) drawCounts
	// firstDrawsBySlot returns how many of the first n draws from a component were made by each slot.
	firstDrawsBySlot(component, n int) []int
}

// A draw is a request for the next sample from one component (dataset) of a mixture.
type draw struct {
	component, slot int // the dataset to read, and the batch slot that receives the sample
	earlier         int // number of earlier draws from the component by this slot
	estimatedTotal  int // estimated number of earlier draws from the component by all slots
}

// drawCounts returns how often each slot has drawn from a component.
type drawCounts func(component int) (bySlot []int)

// newSchedule returns the schedule that chooses which dataset of m to read at each position. slots is the global batch
// size if any dataset uses a streaming order, and 0 otherwise. evenly indicates whether any uses [StreamingEvenly].
func newSchedule(m *mixture, slots int, evenly bool, seed uint64) schedule {
	if slots == 0 && m.hasRounds() {
		return roundSchedule{m, seed}
	}
	slots = max(1, slots)
	rule := strideByJoinOrder
	if evenly {
		rule = strideByHeight // builds a tree that is more accurate with many components
	}
	return slotSchedule{mixture: m, slots: slots, tree: slotMixture{m, slots}.mixingTree(seed, rule)}
}

// A roundSchedule chooses which dataset to read at each position of a non-streaming mixture. It divides each epoch into
// rounds, in which every dataset appears in exact proportion to its weight.
type roundSchedule struct {
	*mixture
	seed uint64
}

func (s roundSchedule) epoch(epoch int) func(pos int) draw {
	picks := s.newEpochPattern(s.seed, epoch)
	return func(pos int) draw {
		component, earlierInEpoch := picks.at(pos)
		earlier := epoch*s.samplesPerEpoch(s.components[component]) + earlierInEpoch
		return draw{component: component, earlier: earlier, estimatedTotal: earlier}
	}
}

func (s roundSchedule) drawsBefore(absPos int) drawCounts {
	epoch, pos := absPos/s.length, absPos%s.length
	round, posInRound := pos/s.roundLen, pos%s.roundLen
	// Count the completed epochs and rounds, and then the draws so far in the current round.
	counts := make([]int, len(s.components))
	for i, c := range s.components {
		counts[i] = epoch*s.samplesPerEpoch(c) + round*c.perRound
	}
	for _, pick := range s.newEpochPattern(s.seed, epoch).forRound(round)[:posInRound] {
		counts[pick.component]++
	}
	return func(component int) []int { return []int{counts[component]} }
}

func (s roundSchedule) firstDrawsBySlot(_, n int) []int { return []int{n} }

// A slotSchedule chooses which dataset to read at each position of a streaming mixture. Each slot (row of the global
// batch) interleaves the datasets independently. With a single slot, it also serves a mixture that has no rounds.
type slotSchedule struct {
	*mixture
	slots int        // the global batch size
	tree  mixingTree // picks each slot's next dataset
}

func (s slotSchedule) epoch(epoch int) func(pos int) draw {
	return func(pos int) draw { return s.at(epoch*s.length + pos) }
}

// at returns which dataset and batch slot are read at absPos, a sample position counted from the start of epoch 0.
func (s slotSchedule) at(absPos int) draw {
	epoch, pos := absPos/s.length, absPos%s.length
	layout := slotLayout{length: s.length, slots: s.slots, epoch: epoch}
	slot, step := layout.slotAndStep(pos)
	drawsOfSlot := layout.samplesInEarlierEpochs(slot) + step // from all components
	component, earlier := s.tree.pick(slot, drawsOfSlot)
	estimate := mulDiv(absPos, s.components[component].Weight, s.totalWeight) // absPos * weight / totalWeight
	return draw{component: component, slot: slot, earlier: earlier, estimatedTotal: estimate}
}

func (s slotSchedule) drawsBefore(absPos int) drawCounts {
	if absPos == 0 { // fast path: nothing has been drawn yet
		return func(int) []int { return make([]int, s.slots) }
	}
	epoch, pos := absPos/s.length, absPos%s.length
	layout := slotLayout{length: s.length, slots: s.slots, epoch: epoch}
	allDraws := make([]int, s.slots) // each slot's draws from all components
	for slot := range allDraws {
		allDraws[slot] = layout.samplesInEarlierEpochs(slot) + layout.samplesBefore(slot, pos)
	}
	return func(component int) []int { return s.tree.componentCounts(component, allDraws) }
}

// firstDrawsBySlot returns how many of the first n samples drawn from a component (dataset) went to each batch slot. It
// searches for the position of the n-th sample, because the draws from a rare dataset are too far apart to scan.
func (s slotSchedule) firstDrawsBySlot(component, n int) []int {
	hasDrawnAll := func(absPos int) bool { return intmath.Sum(s.drawsBefore(absPos)(component)) >= n }
	end := 1
	for end < maxAbsPos && !hasDrawnAll(end) {
		end *= 2
	}
	return s.drawsBefore(sort.Search(end, hasDrawnAll))(component)
}
