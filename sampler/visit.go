package sampler

import (
	"cmp"
	"fmt"
	"slices"
	"sort"
)

// Visit is one occurrence of a sample in an epoch: row Row of the batch that rank Rank
// reads in step Step. All three count from 0.
type Visit struct {
	Step int `json:"step"`
	Rank int `json:"rank"`
	Row  int `json:"row"`
}

// SampleAt returns the sample in a row of this rank's batch in a step. If
// Global is 0, a step has one sample for each rank. It fails if the step or the
// row does not exist.
func (d Distributed) SampleAt(epoch, step, row int) (sample int, err error) {
	d.check()
	var samples []int
	if step >= 0 {
		for s := range d.steps(epoch, step) { // starts at the requested step; take only that one
			samples = s.Samples
			break
		}
	}
	if row < 0 || row >= len(samples) {
		return 0, fmt.Errorf("sampler: row index %d is out of range: "+
			"rank %d has %d rows in step %d (the epoch has %d steps, numbered from 0)",
			row, d.Rank, len(samples), step, ceilDiv(d.totalPositions(), d.stepSize()))
	}
	return samples[row], nil
}

// Visits returns every place where a sample is read in the epoch, on all ranks. With most orders there is
// exactly one, but Drop may omit the sample and Pad may repeat it.
//
// If the order is not Invertible, Visits searches all of it.
func (d Distributed) Visits(epoch, sample int) (visits []Visit) {
	d.check()
	if d.grouped() {
		return d.search(epoch, sample)
	}
	n := d.Order.Len()
	total := d.totalPositions() // positions that all ranks read, after padding or dropping
	stepSize := d.stepSize()    // positions in a full step
	// visit records where position pos of the order is read.
	visit := func(pos int) {
		if d.Contiguous() { // a streaming order, where each rank reads a contiguous range of a step
			visits = append(visits, d.slotVisits(pos)...)
			return
		}
		// With all other orders, the ranks take turns within a step. Padding repeats the order from its start:
		// with 10 samples padded to 12, position 1 is read again as position 11.
		for pos < total {
			inStep := pos % stepSize
			visits = append(visits, Visit{Step: pos / stepSize, Rank: inStep % d.world(), Row: inStep / d.world()})
			if total-pos <= n { // pos+n >= total, written so that it cannot overflow
				break
			}
			pos += n
		}
	}
	if o, ok := d.Order.(Invertible); ok {
		if sample >= 0 && sample < n {
			visit(o.Inverse(d.Seed, epoch)(sample))
		}
		return visits
	}
	at := d.Order.Epoch(d.Seed, epoch)
	for pos := range n {
		if at(pos) == sample {
			visit(pos)
		}
	}
	return visits
}

// slotVisits returns where a position of a streaming order is read, followed by its repetitions as padding.
func (d Distributed) slotVisits(pos int) (visits []Visit) {
	var asPadding []Visit
	for rank := range d.world() {
		d.Rank = rank // d is a copy
		// Search the rank's regular positions, which are in increasing order. own.unpadded is their number.
		own := d.rankPositions()
		i, found := sort.Find(own.unpadded, func(i int) int { return pos - own.position(i) })
		if found {
			visits = append(visits, Visit{Step: i / own.batchSize, Rank: rank, Row: i % own.batchSize})
		}
		// After those, the rank may read one more position, own.padding. own.padded is 1 if it does, and 0 if not.
		if own.padded > 0 && own.padding == pos {
			asPadding = append(asPadding, Visit{Step: own.unpadded / own.batchSize, Rank: rank, Row: own.unpadded % own.batchSize})
		}
	}
	return append(visits, asPadding...)
}

// search finds the visits of a sample in a Bucketed or Packed order, by scanning every step of every rank.
func (d Distributed) search(epoch, sample int) (visits []Visit) {
	for rank := range d.world() {
		d.Rank = rank
		for step := range d.steps(epoch, 0) {
			for row, s := range step.Samples {
				if s == sample {
					visits = append(visits, Visit{step.Index, d.Rank, row})
				}
			}
		}
	}
	slices.SortFunc(visits, func(a, b Visit) int { return cmp.Or(a.Step-b.Step, a.Rank-b.Rank, a.Row-b.Row) })
	return visits
}
