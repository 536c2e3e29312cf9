package sampler

import (
	"cmp"
	"fmt"
	"slices"
	"sort"

	"github.com/shardfeed/shardfeed/internal/base/intmath"
	"github.com/shardfeed/shardfeed/internal/rows/ordering"
)

// Visit is one occurrence of a sample in an epoch: row Row of the batch that rank Rank
// reads in step Step. All three count from 0.
type Visit struct {
	Step int `json:"step"`
	Rank int `json:"rank"`
	Row  int `json:"row"`
}

// SampleAt returns the sample in a row of this rank's batch in a step. It fails if the step or the row does not exist.
// If d.Global, the global batch size, is 0, a step has one sample for each rank.
func (d Distributed) SampleAt(epoch, step, row int) (sample int, err error) {
	d.mustBeValid()
	var samples []int
	if step >= 0 {
		for s := range d.stepsFrom(epoch, step) { // take only the first step
			samples = s.Samples
			break
		}
	}
	if row < 0 || row >= len(samples) {
		return 0, fmt.Errorf("sampler: row index %d is out of range: "+
			"rank %d has %d rows in step %d (the epoch has %d steps, numbered from 0)",
			row, d.Rank, len(samples), step, intmath.CeilDiv(d.totalPositions(), d.stepSize()))
	}
	return samples[row], nil
}

// Visits returns every place where a sample is read in the epoch, on all ranks. With most orders there is
// exactly one, but Drop may omit the sample and Pad may repeat it.
//
// Visits computes the position for Shuffled, Interleaved, Streaming, Torch and Sequential. It searches any other order.
func (d Distributed) Visits(epoch, sample int) (visits []Visit) {
	d.mustBeValid()
	if d.isGrouped() { // a Bucketed or Packed order, whose positions hold groups of samples
		return d.searchAllSteps(epoch, sample)
	}
	for _, pos := range d.positionsOf(epoch, sample) {
		if d.Contiguous() {
			visits = append(visits, d.contiguousVisits(pos)...)
		} else {
			visits = append(visits, d.roundRobinVisits(pos)...)
		}
	}
	return visits
}

// positionsOf returns every index at which sample appears in the epoch's global sampling order.
func (d Distributed) positionsOf(epoch, sample int) (positions []int) {
	n := d.Order.Len()
	if o, ok := d.Order.(ordering.Invertible); ok {
		if sample < 0 || sample >= n {
			return nil
		}
		return []int{o.Inverse(d.Seed, epoch)(sample)}
	}
	at := d.Order.Epoch(d.Seed, epoch)
	for pos := range n {
		if at(pos) == sample {
			positions = append(positions, pos)
		}
	}
	return positions
}

// roundRobinVisits returns each step, rank and row that reads position pos of the epoch, when samples are assigned to
// ranks round-robin. Padding can repeat a position: with 10 samples padded to 12, positions 0 and 1 are read twice.
func (d Distributed) roundRobinVisits(pos int) (visits []Visit) {
	n, stepSize, world := d.Order.Len(), d.stepSize(), d.world()
	end := d.totalPositions() // the length of the epoch after padding or dropping
	for pos < end {
		inStep := pos % stepSize
		visits = append(visits, Visit{Step: pos / stepSize, Rank: inStep % world, Row: inStep / world})
		if end-pos <= n { // pos+n >= end, written so that it cannot overflow
			break
		}
		pos += n
	}
	return visits
}

// contiguousVisits returns each step, rank and row that reads position pos of the epoch, when every rank reads a
// contiguous range of the global batch. The regular read comes first, followed by any repetitions as padding.
func (d Distributed) contiguousVisits(pos int) []Visit {
	var regular, asPadding []Visit
	for rank := range d.world() {
		own := d.withRank(rank).rankPositions()
		ithVisit := func(i int) Visit { return Visit{Step: i / own.batchSize, Rank: rank, Row: i % own.batchSize} }
		// A rank reads its regular positions in increasing order, and then at most one position as padding.
		if i, found := sort.Find(own.regularCount, func(i int) int { return pos - own.position(i) }); found {
			regular = append(regular, ithVisit(i))
		}
		if own.paddingCount > 0 && own.paddingPosition == pos {
			asPadding = append(asPadding, ithVisit(own.regularCount))
		}
	}
	return append(regular, asPadding...)
}

// searchAllSteps returns each step, rank and row at which sample is read, by scanning all batches of the epoch. It is
// used for Bucketed and Packed orders.
func (d Distributed) searchAllSteps(epoch, sample int) (visits []Visit) {
	for rank := range d.world() {
		for step := range d.withRank(rank).stepsFrom(epoch, 0) {
			for row, s := range step.Samples {
				if s == sample {
					visits = append(visits, Visit{Step: step.Index, Rank: rank, Row: row})
				}
			}
		}
	}
	slices.SortFunc(visits, func(a, b Visit) int { return cmp.Or(a.Step-b.Step, a.Rank-b.Rank, a.Row-b.Row) })
	return visits
}

// withRank returns a copy of d for another rank.
func (d Distributed) withRank(rank int) Distributed {
	d.Rank = rank
	return d
}
