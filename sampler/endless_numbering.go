package sampler

import "slices"

// A numbering assigns the samples of one source to the slots of an [Endless] order. A slot is an
// independent sequence of samples that fills a fixed share of every global batch.
//
// The source is first divided among the slots that exist when it starts: the original slots. The run may
// later split every slot into parts, which take the old slot's remaining samples round-robin. If a slot
// has read its samples 0 to 9 and is split in two, one part reads 10, 12, ... and the other 11, 13, ...
// A split therefore never repeats or loses a sample.
type numbering struct {
	sample      func(slot, k int) int // returns the k-th sample of a current slot
	priorRows   []int                 // rows that each current slot read before the current weights took effect
	splits      []slotSplit           // the splits since the source started or restarted, oldest first
	retiredRows int                   // total rows read before the last split or restart
}

// A slotSplit records the state of the slots just before a split.
type slotSplit struct {
	parts  int                   // number of new slots per old slot
	counts []int                 // rows that each old slot had read
	sample func(slot, k int) int // returns the k-th sample of an old slot
}

// restart starts over with a new assignment of samples, keeping only the total number of rows read.
func (n *numbering) restart(sample func(slot, k int) int, slots int) {
	*n = numbering{sample: sample, priorRows: make([]int, slots), retiredRows: n.retiredRows + total(n.priorRows)}
}

// split divides each slot into parts.
func (n *numbering) split(parts int) {
	old := slotSplit{parts: parts, counts: n.priorRows, sample: n.sample}
	n.splits = append(n.splits, old)
	n.retiredRows += total(old.counts)
	n.priorRows = make([]int, len(old.counts)*parts)
	n.sample = func(slot, k int) int {
		parent, part := slot/parts, slot%parts
		return old.sample(parent, old.counts[parent]+k*parts+part)
	}
}

// originalSlots returns the number of original slots.
func (n *numbering) originalSlots() int {
	if len(n.splits) == 0 {
		return len(n.priorRows)
	}
	return len(n.splits[0].counts)
}

// turns returns a row count t such that every original slot has read its first t samples. counts holds
// the rows read by each current slot. If ahead is not nil, it is called for each sample read beyond those.
// For example, without splits, counts of 5 and 7 give t = 5, and ahead gets samples 5 and 6 of the second slot.
func (n *numbering) turns(counts []int, ahead func(sample int)) int {
	sample := n.sample
	// Undo the splits one at a time, newest first.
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
		// Every part has read at least turns rows, so its parent has advanced by turns*parts rows without gaps.
		old := n.splits[level-1]
		sample = old.sample
		counts = slices.Clone(old.counts)
		for slot := range counts {
			counts[slot] += turns * old.parts
		}
	}
}
