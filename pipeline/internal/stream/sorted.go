package stream

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/lazy"
	"github.com/shardfeed/shardfeed/shards"
)

// This file only detects sorted files for a warning, and changes no row.
//
// A stream shuffles only within a window. So if its files are sorted by class, a batch has only the
// classes of one window of each lane. The sign is a column that has few values in one window, and
// other values in a later window of the same pass. A column of IDs doesn't match, since it has many
// values. Nor does one of shuffled classes, since each window has the same ones.

const (
	probedRows     = 64 // of a window, evenly spaced
	fewestProbed   = 32 // a window with fewer rows isn't probed
	longestClass   = 64 // bytes
	leastRepeating = 4  // in a column of classes, a value is in at least so many probed rows on average
)

// bookkeeping matches the columns that say where or when a row was stored.
var bookkeeping = lazy.Regexp(`[a-z]I[dD]$|(?i)(^|[-_. ])(id|idx|index|key|file|filename|path|url|shard|part|dump|date|day|month|year|time|timestamp|created|added|at)_*$`)

// classID matches the exceptions to bookkeeping, such as class_id.
var classID = lazy.Regexp(`(?i)class|label|category|target`)

// classes has the share of each value in the probed rows of a window, for each column with few
// values.
type classes map[string]map[string]float64

// probe returns the classes of the rows from first to end-1, or nil if they are too few or can't be read.
func probe(ctx context.Context, t *shards.Table, first, end int) classes {
	rows := make([]int, min(probedRows, end-first))
	if len(rows) < fewestProbed {
		return nil
	}
	for i := range rows {
		rows[i] = first + i*(end-first)/len(rows)
	}
	b, err := t.Read(ctx, batch.Step{Samples: rows})
	if err != nil { // the lane reports it, if it matters
		return nil
	}
	defer b.Release()
	found := classes{}
	for _, c := range columnsOf(b) {
		if bookkeeping().MatchString(c.Name) && !classID().MatchString(c.Name) {
			continue
		}
		if shares := sharesOf(c, b.Nulls[c.Name]); shares != nil {
			found[c.Name] = shares
		}
	}
	return found
}

// sharesOf returns the share of each value of a column, or nil if the values don't look like classes.
func sharesOf(c batch.Column, nulls []batch.Null) map[string]float64 {
	if slices.ContainsFunc(nulls, func(null batch.Null) bool { return null.Row }) {
		return nil
	}
	shares := map[string]float64{}
	for row := range c.Rows {
		value := c.Row(row).Data
		if len(value) == 0 || len(value) > longestClass {
			return nil
		}
		shares[string(value)] += 1 / float64(c.Rows)
	}
	if leastRepeating*len(shares) > c.Rows {
		return nil
	}
	return shares
}

// changed returns the first column in which most rows of a later window have other classes, or "".
func (c classes) changed(later classes) (column string) {
	for name, shares := range later {
		common := 0.0
		for value, share := range shares {
			common += min(share, c[name][value])
		}
		if c[name] != nil && common <= 0.25 && (column == "" || name < column) {
			column = name
		}
	}
	return column
}

// sortWatch holds the callback of WatchSorting until it has been called.
type sortWatch struct {
	began  atomic.Bool
	report atomic.Pointer[func(column string)]
}

func (w *sortWatch) found(column string) {
	if column == "" {
		return
	}
	if report := w.report.Swap(nil); report != nil {
		(*report)(column)
	}
}

// WatchSorting calls report once if the files turn out to be sorted by a column: at once if the head
// shows it, or else when a lane does. Only the first call has an effect.
func (s *Stream) WatchSorting(report func(column string)) {
	if s.sorting.began.Swap(true) {
		return
	}
	s.sorting.report.Store(&report)
	head, limit := s.Head(), s.windowLimit(s.length())
	rows := min(limit.Rows, int(limit.Bytes*int64(head.Len())/max(1, head.Bytes())))
	if head.Len() < 2*rows {
		return
	}
	first := probe(s.ctx, head, 0, rows)
	for _, end := range []int{2 * rows, head.Len()} {
		s.sorting.found(first.changed(probe(s.ctx, head, end-rows, end)))
	}
}

// watchSorting compares a window with the first one that the production has probed in this pass. It
// takes and returns the classes of that first window, which are nil until they are known.
func (s *Stream) watchSorting(ctx context.Context, first classes, w *shards.Window) classes {
	if s.sorting.report.Load() == nil || first != nil && len(first) == 0 {
		return first
	}
	now := probe(ctx, w.Table, 0, w.Len())
	if first == nil {
		return now
	}
	s.sorting.found(first.changed(now))
	return first
}
