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
		for s := range d.steps(epoch, step) {
			samples = s.Samples
			break
		}
	}
	if row < 0 || row >= len(samples) {
		return 0, fmt.Errorf("sampler: row index %d is out of range: rank %d has %d rows in step %d (the epoch has %d steps, numbered from 0)",
			row, d.Rank, len(samples), step, steps(d.total(), d.period()))
	}
	return samples[row], nil
}

// Visits returns the visits of a sample in the epoch, on all ranks. Most orders
// have one, but Drop may leave the sample out and Pad may repeat it.
//
// If the order is not Invertible, Visits searches all of it.
func (d Distributed) Visits(epoch, sample int) (visits []Visit) {
	d.check()
	if d.grouped() {
		return d.search(epoch, sample)
	}
	n, total, period := d.Order.Len(), d.total(), d.period()
	visit := func(pos int) {
		if d.Contiguous() {
			visits = append(visits, d.slotVisits(pos)...)
			return
		}
		for pos < total {
			visits = append(visits, Visit{pos / period, pos % period % d.world(), pos % period / d.world()})
			if total-pos <= n {
				break
			}
			pos += n // padding repeats the order from its start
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

// slotVisits returns the visit of a position in a slotted order, and its repeats as padding.
func (d Distributed) slotVisits(pos int) (visits []Visit) {
	var again []Visit
	for d.Rank = range d.world() {
		h := d.rankPositions()
		if i, found := sort.Find(h.real, func(i int) int { return pos - h.position(i) }); found {
			visits = append(visits, Visit{i / h.share, d.Rank, i % h.share})
		}
		if h.padded > 0 && h.padding == pos {
			again = append(again, Visit{h.real / h.share, d.Rank, h.real % h.share})
		}
	}
	return append(visits, again...)
}

// search returns the visits of a sample if the order has groups.
func (d Distributed) search(epoch, sample int) (visits []Visit) {
	for d.Rank = range d.world() {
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
