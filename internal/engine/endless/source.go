package endless

import (
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/intmath"
	"github.com/shardfeed/shardfeed/internal/rows/ordering"
)

// A sourceProgress assigns the samples of one source to the slots of an [Order], and tracks how many each slot
// has read. A slot is an independent sequence of samples that fills a fixed share of every global batch.
//
// The source is first divided among the slots that exist when it starts: the original slots. The run may
// later split every slot into parts, which take the old slot's remaining samples round-robin. If a slot
// has read its samples 0 to 9 and is split in two, one part reads 10, 12, ... and the other 11, 13, ...
// A split therefore never repeats or loses a sample.
//
// The caller counts the rows that are read, and adds them to priorRows when the sources' weights or the slots change.
type sourceProgress struct {
	sample          ordering.SlotLookup // returns the k-th sample of a current slot
	priorRows       []int               // rows that each current slot had read at the last such change
	splits          []slotSplit         // the splits since the source started or restarted, oldest first
	rowsBeforeReset int                 // total rows read before the last split or restart
}

// A slotSplit records how far each batch slot had read when a resumed run subdivided the slots.
type slotSplit struct {
	parts  int                 // number of new slots per old slot
	counts []int               // rows that each old slot had read
	sample ordering.SlotLookup // returns the k-th sample of an old slot
}

// restart rewinds the data source to its beginning, keeping only the total number of rows read so far. From then on,
// the source is divided among the given number of batch slots, and sampleAt looks up each slot's samples.
func (p *sourceProgress) restart(sampleAt ordering.SlotLookup, slots int) {
	*p = sourceProgress{
		sample:          sampleAt,
		priorRows:       make([]int, slots),
		rowsBeforeReset: p.rowsBeforeReset + intmath.Sum(p.priorRows),
	}
}

// split subdivides each batch slot into the given number of new slots, which share its unread samples round-robin.
func (p *sourceProgress) split(parts int) {
	old := slotSplit{parts: parts, counts: p.priorRows, sample: p.sample}
	p.splits = append(p.splits, old)
	p.rowsBeforeReset += intmath.Sum(old.counts)
	p.priorRows = make([]int, len(old.counts)*parts)
	p.sample = func(slot, k int) int {
		parent, part := slot/parts, slot%parts
		return old.sample(parent, old.counts[parent]+k*parts+part)
	}
}

// originalSlots returns the number of slots (shares of the global batch) that existed when the data source was last
// started, before any of them were subdivided.
func (p *sourceProgress) originalSlots() int {
	if len(p.splits) == 0 {
		return len(p.priorRows)
	}
	return len(p.splits[0].counts)
}

// lowWaterMark returns a count n such that every batch slot has read at least its first n samples; a slot that was
// subdivided is treated as one. counts holds the number of rows read by each current slot. If visitExtra is not nil, it
// is called for every sample read beyond the mark. For example, counts of [5, 7] yield 5 and two calls.
func (p *sourceProgress) lowWaterMark(counts []int, visitExtra func(sample int)) int {
	prefix := minRowsRead(counts, p.sample, visitExtra)
	// Undo the splits, newest first.
	for _, split := range slices.Backward(p.splits) {
		// Every part has read prefix rows, so each old slot has advanced by prefix*parts rows without gaps.
		// For example, if a slot was split in two after 10 rows, and both parts have read 3, it has reached 16.
		oldCounts := slices.Clone(split.counts)
		for slot := range oldCounts {
			oldCounts[slot] += prefix * split.parts
		}
		prefix = minRowsRead(oldCounts, split.sample, visitExtra)
	}
	return prefix
}

// minRowsRead returns the minimum of counts, which holds the number of rows read by each batch slot. If visitExtra is
// not nil, it is called for every sample that a slot has read beyond that minimum, as looked up by sampleAt.
func minRowsRead(counts []int, sampleAt ordering.SlotLookup, visitExtra func(sample int)) int {
	shortest := slices.Min(counts)
	if visitExtra == nil {
		return shortest
	}
	for slot, count := range counts {
		for k := shortest; k < count; k++ {
			visitExtra(sampleAt(slot, k))
		}
	}
	return shortest
}
