package ordering

import (
	"sort"

	"github.com/shardfeed/shardfeed/internal/base/intmath"
)

// A Schedule decides which component (dataset) of a mixture each position draws from, for one seed.
//
// Draws are counted per slot. With streaming orders, a slot is one row of the global batch, and each slot
// mixes the components independently. Otherwise there is a single slot.
//
// An absolute position (absPos) is counted across epochs: epoch*length + position.
type Schedule interface {
	// Epoch returns a function that computes the draw at each position of an epoch.
	Epoch(epoch int) func(pos int) Draw
	// DrawsBefore counts the draws before absPos.
	DrawsBefore(absPos int) DrawCounts
	// FirstDrawsBySlot returns how many of the first n draws from a component were made by each slot.
	FirstDrawsBySlot(component, n int) []int
}

// A Draw is a request for the next sample from one component (dataset) of a mixture.
type Draw struct {
	Component, Slot int // the dataset to read, and the batch slot that receives the sample
	Earlier         int // number of earlier draws from the component by this slot
	EstimatedTotal  int // estimated number of earlier draws from the component by all slots
}

// DrawCounts returns how often each slot has drawn from a component.
type DrawCounts func(component int) (bySlot []int)

// NewSchedule returns the schedule that chooses which dataset of m to read at each position. slots is the global batch
// size if any dataset uses a streaming order, and 0 otherwise. evenly indicates whether any uses sampler.StreamingEvenly.
func NewSchedule(m *Mix, slots int, evenly bool, seed uint64) Schedule {
	if slots == 0 && m.HasRounds() {
		return roundSchedule{m, seed}
	}
	slots = max(1, slots)
	rule := StrideByJoinOrder
	if evenly {
		rule = StrideByHeight // builds a tree that is more accurate with many components
	}
	return SlotSchedule{Mix: m, slots: slots, tree: m.Tree(slots, seed, rule)}
}

// A roundSchedule chooses which dataset to read at each position of a non-streaming mixture. It divides each epoch into
// rounds, in which every dataset appears in exact proportion to its weight.
type roundSchedule struct {
	*Mix
	seed uint64
}

func (s roundSchedule) Epoch(epoch int) func(pos int) Draw {
	picks := s.NewEpochPattern(s.seed, epoch)
	return func(pos int) Draw {
		component, earlierInEpoch := picks.At(pos)
		earlier := epoch*s.SamplesPerEpoch(component) + earlierInEpoch
		return Draw{Component: component, Earlier: earlier, EstimatedTotal: earlier}
	}
}

func (s roundSchedule) DrawsBefore(absPos int) DrawCounts {
	epoch, pos := absPos/s.length, absPos%s.length
	round, posInRound := pos/s.roundLen, pos%s.roundLen
	// Count the completed epochs and rounds, and then the draws so far in the current round.
	counts := make([]int, len(s.components))
	for i, c := range s.components {
		counts[i] = epoch*s.SamplesPerEpoch(i) + round*c.perRound
	}
	for _, pick := range s.NewEpochPattern(s.seed, epoch).forRound(round)[:posInRound] {
		counts[pick.component]++
	}
	return func(component int) []int { return []int{counts[component]} }
}

func (s roundSchedule) FirstDrawsBySlot(_, n int) []int { return []int{n} }

// A SlotSchedule chooses which dataset to read at each position of a streaming mixture. Each slot (row of the global
// batch) interleaves the datasets independently. With a single slot, it also serves a mixture that has no rounds.
type SlotSchedule struct {
	*Mix
	slots int        // the global batch size
	tree  MixingTree // picks each slot's next dataset
}

// Epoch implements [Schedule].
func (s SlotSchedule) Epoch(epoch int) func(pos int) Draw {
	return func(pos int) Draw { return s.At(epoch*s.length + pos) }
}

// At returns which dataset and batch slot are read at absPos, a sample position counted from the start of epoch 0.
func (s SlotSchedule) At(absPos int) Draw {
	epoch, pos := absPos/s.length, absPos%s.length
	layout := SlotLayout{Length: s.length, Slots: s.slots, Epoch: epoch}
	slot, step := layout.SlotAndStep(pos)
	drawsOfSlot := layout.SamplesInEarlierEpochs(slot) + step // from all components
	component, earlier := s.tree.Pick(slot, drawsOfSlot)
	estimate := MulDiv(absPos, s.components[component].weight, s.totalWeight) // absPos * weight / totalWeight
	return Draw{Component: component, Slot: slot, Earlier: earlier, EstimatedTotal: estimate}
}

// DrawsBefore implements [Schedule].
func (s SlotSchedule) DrawsBefore(absPos int) DrawCounts {
	if absPos == 0 { // fast path: nothing has been drawn yet
		return func(int) []int { return make([]int, s.slots) }
	}
	epoch, pos := absPos/s.length, absPos%s.length
	layout := SlotLayout{Length: s.length, Slots: s.slots, Epoch: epoch}
	allDraws := make([]int, s.slots) // each slot's draws from all components
	for slot := range allDraws {
		allDraws[slot] = layout.SamplesInEarlierEpochs(slot) + layout.SamplesBefore(slot, pos)
	}
	return func(component int) []int { return s.tree.ComponentCounts(component, allDraws) }
}

// FirstDrawsBySlot returns how many of the first n samples drawn from a component (dataset) went to each batch slot. It
// searches for the position of the n-th sample, because the draws from a rare dataset are too far apart to scan.
func (s SlotSchedule) FirstDrawsBySlot(component, n int) []int {
	hasDrawnAll := func(absPos int) bool { return intmath.Sum(s.DrawsBefore(absPos)(component)) >= n }
	end := 1
	for end < MaxAbsPos && !hasDrawnAll(end) {
		end *= 2
	}
	return s.DrawsBefore(sort.Search(end, hasDrawnAll))(component)
}
