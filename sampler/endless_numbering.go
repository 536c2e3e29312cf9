package sampler

import "slices"

// numbering says which samples of one source the slots of an [Endless] order get.
//
// A source is divided among the slots that the run had when the source began or restarted. If a stage
// splits those slots, the parts of a slot continue from its position, and take its samples in turn. So a split
// neither repeats nor loses a sample of any source, in any order.
type numbering struct {
	sample  func(slot, k int) int // returns sample k of a present slot
	earlier []int                 // the rows that each present slot has had before the last mixing
	splits  []slotSplit           // since the source began or restarted
	gone    int                   // the rows before the last split or restart
}

// slotSplit describes the slots before a split.
type slotSplit struct {
	parts  int                   // of each slot
	counts []int                 // the rows that each had had
	sample func(slot, k int) int // as in numbering
}

// restart begins another numbering for some slots.
func (n *numbering) restart(sample func(slot, k int) int, slots int) {
	*n = numbering{sample: sample, earlier: make([]int, slots), gone: n.gone + total(n.earlier)}
}

// split divides each slot into parts.
func (n *numbering) split(parts int) {
	old := slotSplit{parts: parts, counts: n.earlier, sample: n.sample}
	n.splits = append(n.splits, old)
	n.gone += total(old.counts)
	n.earlier = make([]int, len(old.counts)*parts)
	n.sample = func(slot, k int) int {
		return old.sample(slot/parts, old.counts[slot/parts]+k*parts+slot%parts)
	}
}

// firstSlots returns the number of slots among which the source was divided.
func (n *numbering) firstSlots() int {
	if len(n.splits) == 0 {
		return len(n.earlier)
	}
	return len(n.splits[0].counts)
}

// turns returns how many rows all of the first slots have had, given the rows of each present slot. Unless
// ahead is nil, turns calls it for each later sample that some slot has had.
func (n *numbering) turns(counts []int, ahead func(sample int)) int {
	sample := n.sample
	for level := len(n.splits); ; level-- {
		turns := slices.Min(counts)
		for slot, count := range counts {
			for k := turns; k < count && ahead != nil; k++ {
				ahead(sample(slot, k))
			}
		}
		if level == 0 {
			return turns
		}
		old := n.splits[level-1]
		sample = old.sample
		counts = slices.Clone(old.counts)
		for slot := range counts {
			counts[slot] += turns * old.parts
		}
	}
}
