package stream

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/shards"
)

// This file detects files that are sorted by class, so that the user gets a warning. It does not affect the output.
//
// A stream shuffles only within a window of consecutive rows. If its files are sorted by class, each window
// contains only a few classes, and so does each batch. That harms training.
//
// To detect this, probe reads some rows of a window, and builds a histogram for each column that has few
// distinct values. The files count as sorted if a later window has a very different histogram than the
// first. For example, label is always 0 in the first window, and 3 or 4 in a later one. A column of
// IDs has too many values to get a histogram. Shuffled labels have similar histograms in all windows.

const (
	probedRows       = 64   // how many evenly spaced rows probe reads from a window
	minProbedRows    = 32   // a window with fewer rows isn't probed
	maxClassBytes    = 64   // a longer value is not a class
	minRowsPerClass  = 4    // a column with fewer rows per distinct value does not contain classes
	maxSortedOverlap = 0.25 // the files are sorted if two histograms have at most this fraction in common
)

// metadataColumnPattern matches the names of columns that hold a row's ID, source or time. Such columns are
// sorted in well-shuffled data too, so probe ignores them.
var metadataColumnPattern = lazy.Regexp(`[a-z]I[dD]$|(?i)(^|[-_. ])(id|idx|index|key|file|filename|path|url|shard|part|dump|date|day|month|year|time|timestamp|created|added|at)_*$`)

// classColumnPattern matches the exceptions to bookkeeping, such as class_id.
var classColumnPattern = lazy.Regexp(`(?i)class|label|category|target`)

// classHistograms describes the columns of a window that hold classes. It maps a column's name and a value to
// the fraction of the probed rows that have this value.
type classHistograms map[string]map[string]float64

// sampleHistograms returns the histograms of rows first to end-1. It returns nil if the rows are too few or can't be read.
func sampleHistograms(ctx context.Context, t *shards.Table, first, end int) classHistograms {
	rows := make([]int, min(probedRows, end-first))
	if len(rows) < minProbedRows {
		return nil
	}
	for i := range rows {
		rows[i] = first + i*(end-first)/len(rows)
	}
	b, err := t.Read(ctx, batch.Step{Samples: rows})
	if err != nil { // the stream reports the error when it reads these rows for training
		return nil
	}
	defer b.Release()
	byColumn := classHistograms{}
	for _, c := range columnsOf(b) {
		if metadataColumnPattern().MatchString(c.Name) && !classColumnPattern().MatchString(c.Name) {
			continue
		}
		if histogram := histogramOf(c, b.Nulls[c.Name]); histogram != nil {
			byColumn[c.Name] = histogram
		}
	}
	return byColumn
}

// histogramOf returns the fraction of rows that have each value. It returns nil if the column doesn't look
// like classes: a value is null, empty or long, or there are too many distinct values.
func histogramOf(c batch.Column, nulls []batch.Null) map[string]float64 {
	if slices.ContainsFunc(nulls, func(null batch.Null) bool { return null.Row }) {
		return nil
	}
	histogram := map[string]float64{}
	for row := range c.Rows {
		value := c.Row(row).Data
		if len(value) == 0 || len(value) > maxClassBytes {
			return nil
		}
		histogram[string(value)] += 1 / float64(c.Rows)
	}
	if minRowsPerClass*len(histogram) > c.Rows {
		return nil
	}
	return histogram
}

// sortedColumn returns a column whose histogram is very different in a later window, or "" if there is
// none. Of several, it returns the first by name.
func (h classHistograms) sortedColumn(later classHistograms) (column string) {
	for name, histogram := range later {
		if h[name] == nil { // there is nothing to compare with
			continue
		}
		overlap := 0.0
		for value, fraction := range histogram {
			overlap += min(fraction, h[name][value])
		}
		if overlap > maxSortedOverlap {
			continue
		}
		if column == "" || name < column {
			column = name
		}
	}
	return column
}

// sortNotifier holds the callback that was passed to Stream.WatchSorting.
type sortNotifier struct {
	started atomic.Bool                         // whether WatchSorting has been called
	report  atomic.Pointer[func(column string)] // the callback; set to nil when it is used
}

// notify calls the callback, unless column is "" or it was called before.
func (w *sortNotifier) notify(column string) {
	if column == "" {
		return
	}
	if report := w.report.Swap(nil); report != nil {
		(*report)(column)
	}
}

// WatchSorting calls report at most once, with the name of a column that the files are sorted by. It
// checks the stream's first rows before it returns, if they fill two windows. After that, each
// window is checked as it is read. Only the first call of WatchSorting has an effect.
func (s *Stream) WatchSorting(report func(column string)) {
	if s.sorting.started.Swap(true) {
		return
	}
	s.sorting.report.Store(&report)
	head := s.Head() // the first rows of the files
	limit := s.windowLimit(s.packedLength())
	rowsWithinByteLimit := int(limit.Bytes * int64(head.Len()) / max(1, head.Bytes()))
	rows := min(limit.Rows, rowsWithinByteLimit) // the rows in one window
	if head.Len() < 2*rows {
		return
	}
	// Compare the first window with the second and the last.
	first := sampleHistograms(s.ctx, head, 0, rows)
	for _, end := range []int{2 * rows, head.Len()} {
		later := sampleHistograms(s.ctx, head, end-rows, end)
		s.sorting.notify(first.sortedColumn(later))
	}
}

// sortDetector compares the windows of one pass over the files with the first of them.
type sortDetector struct {
	notifier *sortNotifier
	first    classHistograms // nil until a window has been probed; empty if that window has no class column
}

// checkWindow probes the next window, and notifies the watch if it is very different from the first.
func (c *sortDetector) checkWindow(ctx context.Context, w *shards.Window) {
	hasFirstWindow := c.first != nil
	hasNoClassColumn := hasFirstWindow && len(c.first) == 0
	isWatching := c.notifier.report.Load() != nil
	if !isWatching || hasNoClassColumn {
		return
	}
	now := sampleHistograms(ctx, w.Table, 0, w.Len())
	if !hasFirstWindow {
		c.first = now // if probe returned nil, the next window is tried
		return
	}
	c.notifier.notify(c.first.sortedColumn(now))
}
