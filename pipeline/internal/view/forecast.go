package view

import (
	"errors"
	"iter"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/batch"
)

// This file translates the upcoming steps into rows of each table, so that the tables can prefetch their shards.

// Follow tells each table which of its rows the steps will need: see shards.Table.Follow. It calls
// steps often, for a few steps each time. It may be called again while the tables are read.
func (r *Reader) Follow(steps func(epoch, skip int) iter.Seq[batch.Step]) (err error) {
	if t := r.set.table; t != nil {
		return t.Follow(steps)
	}
	f := &forecast{reader: r, steps: steps}
	for _, t := range r.tables {
		err = errors.Join(err, t.Follow(f.stepsOf(t)))
	}
	return err
}

// Needs calls visit for each table row that the samples require, with the table's index in Set.Tables.
//
// A packed row is built from a window of consecutive documents, and which of them it uses may be unknown until
// they are downloaded. For packed rows, Needs therefore visits one row from each shard of the window.
func (r *Reader) Needs(samples []int, visit func(table, row int)) {
	r.set.needs(samples, func(table, row int) {
		// Custom data has no files, and therefore no index in Set.Tables.
		if i := r.tables[table].fileTableIndex; i >= 0 {
			visit(i, row)
		}
	})
}

// needs implements Reader.Needs, but passes indices into Reader.tables.
func (s *Set) needs(samples []int, visit func(table, row int)) {
	for _, sample := range samples {
		if sample < 0 { // an unknown sample: see sampler.Endless
			continue
		}
		switch leaf, i := s.find(sample); {
		case leaf.streams: // streams do their own prefetching
		case leaf.table != nil:
			visit(leaf.table.number, i)
		case leaf.scatteredBy == "": // a grouping whose documents are in storage order
			onePerShard := leaf.plan.WindowShards(i)
			leaf.child.needs(onePerShard, visit)
		default: // a grouping of scattered documents: visit each one, if the group has been planned yet
			for _, p := range leaf.plan.Planned(i) {
				leaf.child.needs([]int{p.Document}, visit)
			}
		}
	}
}

// forecast divides the coming steps among the tables. Each table looks ahead by itself, so the forecast
// caches spans of steps, and computes each step about once for all tables. Several goroutines may use it
// at once.
type forecast struct {
	reader *Reader
	steps  func(epoch, skip int) iter.Seq[batch.Step]

	mu    sync.Mutex
	spans []*forecastSpan // the least recently used first
	rows  int             // the total number of rows in spans
}

const (
	// A span ends at the next multiple of spanSteps, or with the step that takes it past spanRows rows.
	spanSteps, spanRows = 64, 1 << 16
	// The span cache is limited to this many spans and rows. For small steps, that slightly exceeds how far a
	// table prefetches.
	keptSpans, keptRows = 300, 1 << 22
)

// forecastSpan has the rows that some consecutive steps need.
type forecastSpan struct {
	epoch      int
	first, end int         // the span covers steps first to end-1
	last       bool        // whether the epoch ends with it
	tables     []tableRows // indexed like Reader.tables
	rows       int         // the total number of rows in tables
}

// tableRows has the rows of one table in a span. For example, if the span's first step needs rows 7 and 9, and its
// third step needs row 4, then rows is [7, 9, 4] and steps is [0, 0, 2].
type tableRows struct {
	rows  []int
	steps []uint8 // the step that needs each row, counted from the span's first
}

// stepsOf returns the order that a table sees. Its steps have only the rows of that table.
func (f *forecast) stepsOf(t *table) func(epoch, skip int) iter.Seq[batch.Step] {
	return func(epoch, skip int) iter.Seq[batch.Step] {
		return func(yield func(batch.Step) bool) {
			for index := skip; ; {
				span := f.spanWith(epoch, index)
				needed := span.tables[t.number]
				for ; index < span.end; index++ {
					from, _ := slices.BinarySearch(needed.steps, uint8(index-span.first))
					to, _ := slices.BinarySearch(needed.steps, uint8(index-span.first+1))
					if !yield(batch.Step{Epoch: epoch, Index: index, Samples: needed.rows[from:to:to]}) {
						return
					}
				}
				if span.last {
					return
				}
			}
		}
	}
}

// spanWith returns the span that contains a step, or a final span if the step is past the end of the epoch.
func (f *forecast) spanWith(epoch, index int) *forecastSpan {
	f.mu.Lock()
	defer f.mu.Unlock()
	for i, span := range slices.Backward(f.spans) {
		coversStep := span.first <= index && (index < span.end || span.last)
		if span.epoch == epoch && coversStep {
			// Move the span to the end, as the most recently used.
			f.spans = append(slices.Delete(f.spans, i, i+1), span)
			return span
		}
	}
	span := f.newSpan(epoch, index)
	f.spans = append(f.spans, span)
	f.rows += span.rows
	for len(f.spans) > 1 && f.shouldEvict() {
		f.rows -= f.spans[0].rows
		f.spans = slices.Delete(f.spans, 0, 1)
	}
	return span
}

// shouldEvict reports whether the cache is over its limits. A single table never needs an older span.
func (f *forecast) shouldEvict() bool {
	return len(f.reader.tables) == 1 || len(f.spans) > keptSpans || f.rows > keptRows
}

// newSpan computes the span that begins with a step.
func (f *forecast) newSpan(epoch, first int) *forecastSpan {
	span := &forecastSpan{epoch: epoch, first: first, end: first, tables: make([]tableRows, len(f.reader.tables))}
	add := func(table, row int) {
		needed := &span.tables[table]
		needed.rows = append(needed.rows, row)
		needed.steps = append(needed.steps, uint8(span.end-first)) // span.end is the step being added
		span.rows++
	}
	for step := range f.steps(epoch, first) {
		f.reader.set.needs(step.Samples, add)
		span.end++
		if span.end%spanSteps == 0 || span.rows > spanRows { // aligned ends let tables share spans wherever they start
			return span
		}
	}
	span.last = true
	return span
}
