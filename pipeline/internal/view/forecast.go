package view

import (
	"errors"
	"iter"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/batch"
)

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

// Needs calls visit with each row that some samples need, and with the index of its table in
// Set.Tables. For a packed row, it visits one row from each shard of its window, since the true
// documents may be unknown until the window is downloaded.
func (r *Reader) Needs(samples []int, visit func(table, row int)) {
	r.set.needs(samples, func(table, row int) {
		if i := r.tables[table].amongFiles; i >= 0 {
			visit(i, row)
		}
	})
}

// needs is Reader.Needs with the indices of Reader.tables.
func (s *Set) needs(samples []int, visit func(table, row int)) {
	for _, sample := range samples {
		if sample < 0 { // see sampler.Endless
			continue
		}
		switch leaf, i := s.find(sample); {
		case leaf.streams: // its lanes read ahead by themselves
		case leaf.table != nil:
			visit(leaf.table.number, i)
		case leaf.scattered == "":
			leaf.child.needs(leaf.plan.WindowShards(i), visit)
		default:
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
	rows  int             // in spans
}

const (
	// A span ends after this many steps, or with the step that exceeds this many rows.
	spanSteps, spanRows = 64, 1 << 16
	// A forecast keeps a little more than the steps that a table prefetches for, if they are small.
	keptSpans, keptRows = 300, 1 << 22
)

// forecastSpan has the rows that some consecutive steps need.
type forecastSpan struct {
	epoch      int
	first, end int  // its steps
	last       bool // whether the epoch ends with it
	tables     []tableRows
	rows       int
}

// tableRows has the rows of one table in a span.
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
				own := span.tables[t.number]
				for ; index < span.end; index++ {
					from, _ := slices.BinarySearch(own.steps, uint8(index-span.first))
					to, _ := slices.BinarySearch(own.steps, uint8(index-span.first+1))
					if !yield(batch.Step{Epoch: epoch, Index: index, Samples: own.rows[from:to:to]}) {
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

// spanWith returns a span that has a step. If there is no such step, it is the last of the epoch.
func (f *forecast) spanWith(epoch, index int) *forecastSpan {
	f.mu.Lock()
	defer f.mu.Unlock()
	for i, span := range slices.Backward(f.spans) {
		if span.epoch == epoch && span.first <= index && (index < span.end || span.last) {
			f.spans = append(slices.Delete(f.spans, i, i+1), span)
			return span
		}
	}
	span := f.newSpan(epoch, index)
	f.spans = append(f.spans, span)
	f.rows += span.rows
	alone := len(f.reader.tables) == 1
	for len(f.spans) > 1 && (alone || len(f.spans) > keptSpans || f.rows > keptRows) {
		f.rows -= f.spans[0].rows
		f.spans = slices.Delete(f.spans, 0, 1)
	}
	return span
}

// newSpan computes the span that begins with a step.
func (f *forecast) newSpan(epoch, first int) *forecastSpan {
	span := &forecastSpan{epoch: epoch, first: first, end: first, tables: make([]tableRows, len(f.reader.tables))}
	add := func(table, row int) {
		own := &span.tables[table]
		own.rows = append(own.rows, row)
		own.steps = append(own.steps, uint8(span.end-first))
		span.rows++
	}
	for step := range f.steps(epoch, first) {
		f.reader.set.needs(step.Samples, add)
		span.end++
		if span.end%spanSteps == 0 || span.rows > spanRows { // tables that start at other steps soon share spans
			return span
		}
	}
	span.last = true
	return span
}
