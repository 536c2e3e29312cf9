package view

import (
	"errors"
	"iter"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/batch"
)

// This file translates the upcoming steps into rows of each table, so that the tables can prefetch their shards.

// Follow tells each table which of its rows will be needed: see storage.Table.Follow. Follow may be called again while
// the tables are being read.
//
// steps yields the steps of an epoch, omitting the first skip steps. It should be cheap to start, because it is called
// often, for a few steps each time.
func (r *Reader) Follow(steps func(epoch, skip int) iter.Seq[batch.Step]) (err error) {
	if t := r.set.table; t != nil { // the samples are already rows of the only table
		return t.Follow(steps)
	}
	f := &prefetchSchedule{reader: r, steps: steps}
	for _, t := range r.tables {
		err = errors.Join(err, t.Follow(f.stepsForTable(t)))
	}
	return err
}

// prefetchSchedule computes which rows each table must supply for upcoming batches. The tables prefetch independently,
// so the results are cached in spans of consecutive steps to avoid recomputing them for each table. It is safe for
// concurrent use.
type prefetchSchedule struct {
	reader *Reader
	steps  func(epoch, skip int) iter.Seq[batch.Step]

	mu         sync.Mutex
	spans      []*prefetchSpan // the cache, with the least recently used span first
	cachedRows int             // the total number of rows in spans
}

const (
	// A span ends when the step index reaches a multiple of spanSteps. Tables that start at different steps can
	// therefore share the later spans. A span ends earlier once it has more than spanRows rows.
	spanSteps = 64
	spanRows  = 1 << 16

	// These limit the cache. If steps have few rows, the cached spans reach slightly further than a table looks ahead.
	maxCachedSpans = 300
	maxCachedRows  = 1 << 22
)

// prefetchSpan lists the rows needed by a range of consecutive training steps.
type prefetchSpan struct {
	epoch      int
	first, end int         // the span covers steps first to end-1
	endsEpoch  bool        // whether the epoch has no steps after this span
	tables     []tableRows // the rows needed from each table
	totalRows  int         // the number of rows in all tables
}

// tableRows lists the rows to prefetch from one table for a range of training steps. For example, if the first step
// needs rows 7 and 9 and the third needs row 4, then rows is [7, 9, 4] and stepOffsets is [0, 0, 2].
type tableRows struct {
	rows        []int
	stepOffsets []uint8 // the step that needs each row, relative to the first step
}

// rowsForStep returns the rows needed by one training step. stepOffset is relative to the first step that t covers.
func (t tableRows) rowsForStep(stepOffset int) []int {
	start, _ := slices.BinarySearch(t.stepOffsets, uint8(stepOffset))
	end, _ := slices.BinarySearch(t.stepOffsets, uint8(stepOffset+1))
	return slices.Clip(t.rows[start:end])
}

// stepsForTable returns the prefetch schedule for t: a function that iterates over an epoch's training steps, starting
// at index skip. Each step lists only the rows it needs from t.
func (p *prefetchSchedule) stepsForTable(t *sourceTable) func(epoch, skip int) iter.Seq[batch.Step] {
	return func(epoch, skip int) iter.Seq[batch.Step] {
		return func(yield func(batch.Step) bool) { p.yieldSteps(t, epoch, skip, yield) }
	}
}

// yieldSteps calls yield for each training step from index to the end of the epoch, passing the rows that the step
// needs from t.
func (p *prefetchSchedule) yieldSteps(t *sourceTable, epoch, index int, yield func(batch.Step) bool) {
	for {
		span := p.spanContaining(epoch, index)
		for ; index < span.end; index++ {
			rows := span.tables[t.index].rowsForStep(index - span.first)
			if !yield(batch.Step{Epoch: epoch, Index: index, Samples: rows}) {
				return
			}
		}
		if span.endsEpoch {
			return
		}
	}
}

// spanContaining returns the cached range of steps that includes the given step, computing it on a cache miss. If step
// is past the end of the epoch, the result has endsEpoch set.
func (p *prefetchSchedule) spanContaining(epoch, step int) *prefetchSpan {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i, span := range slices.Backward(p.spans) {
		coversStep := span.first <= step && (step < span.end || span.endsEpoch)
		if span.epoch == epoch && coversStep {
			// Move the span to the end, as the most recently used.
			p.spans = append(slices.Delete(p.spans, i, i+1), span)
			return span
		}
	}
	span := p.newSpan(epoch, step)
	p.spans = append(p.spans, span)
	p.cachedRows += span.totalRows
	for len(p.spans) > 1 && p.shouldEvict() {
		p.cachedRows -= p.spans[0].totalRows
		p.spans = slices.Delete(p.spans, 0, 1)
	}
	return span
}

// shouldEvict reports whether the least recently used cache entry should be dropped.
func (p *prefetchSchedule) shouldEvict() bool {
	if len(p.reader.tables) == 1 { // no other table can need an older span
		return true
	}
	return len(p.spans) > maxCachedSpans || p.cachedRows > maxCachedRows
}

// newSpan computes the rows to prefetch for up to spanSteps consecutive training steps, starting at firstStep.
func (p *prefetchSchedule) newSpan(epoch, firstStep int) *prefetchSpan {
	span := &prefetchSpan{
		epoch:  epoch,
		first:  firstStep,
		end:    firstStep,
		tables: make([]tableRows, len(p.reader.tables)),
	}
	for step := range p.steps(epoch, firstStep) {
		span.appendStep(p.reader.set, step.Samples)
		if span.end%spanSteps == 0 || span.totalRows > spanRows {
			return span
		}
	}
	span.endsEpoch = true
	return span
}

// appendStep adds a training step to the span, recording the table rows needed to read the given samples from dataset.
func (span *prefetchSpan) appendStep(dataset *Set, samples []int) {
	stepOffset := uint8(span.end - span.first)
	dataset.visitNeededRows(samples, func(table, row int) {
		needed := &span.tables[table]
		needed.rows = append(needed.rows, row)
		needed.stepOffsets = append(needed.stepOffsets, stepOffset)
		span.totalRows++
	})
	span.end++
}
