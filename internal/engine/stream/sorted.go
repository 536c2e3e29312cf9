package stream

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file detects files that are sorted by class, so that the user gets a warning. It does not affect the output.
//
// A stream shuffles only within a window of consecutive rows. If its files are sorted by class, each window
// contains only a few classes, and so does each batch. That harms training.
//
// To detect this, sampleHistograms reads some rows of a window, and builds a histogram for each column that has few
// distinct values. The files count as sorted if a later window has a very different histogram than the first. For
// example, label is always 0 in the first window, and 3 or 4 in a later one. A column of IDs has too many values to get
// a histogram. Shuffled labels have similar histograms in all windows.

const (
	probedRows       = 64   // how many evenly spaced rows sampleHistograms reads from a window
	minProbedRows    = 32   // a window with fewer rows is not probed
	maxClassBytes    = 64   // a longer value is not a class
	minRowsPerClass  = 4    // a column with fewer rows per distinct value does not contain classes
	maxSortedOverlap = 0.25 // the files are sorted if two histograms have at most this fraction in common
)

// metadataColumnPattern matches the names of columns that hold a row's ID, source or timestamp. Such columns can be
// sorted even in well-shuffled data, so they are ignored when checking whether files are sorted by class.
var metadataColumnPattern = lazy.Regexp(`[a-z]I[dD]$|(?i)(^|[-_. ])` +
	`(id|idx|index|key|file|filename|path|url|shard|part|dump|` +
	`date|day|month|year|time|timestamp|created|added|at)_*$`)

// classColumnPattern matches column names that suggest a class label, such as class_id. It takes precedence over
// metadataColumnPattern.
var classColumnPattern = lazy.Regexp(`(?i)class|label|category|target`)

// classHistograms holds the value distribution of each column that looks like a class label. It maps a column name and
// a value to the fraction of sampled rows with that value.
type classHistograms map[string]map[string]float64

// sampleHistograms samples evenly spaced rows in [first, end) of t and returns a histogram for each column that looks
// like a class label. It returns nil if there are too few rows or they cannot be read.
func sampleHistograms(ctx context.Context, t *storage.Table, first, end int) classHistograms {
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
	for _, c := range ColumnsOf(b) {
		if metadataColumnPattern().MatchString(c.Name) && !classColumnPattern().MatchString(c.Name) {
			continue
		}
		if histogram := histogramOf(c, b.Nulls[c.Name]); histogram != nil {
			byColumn[c.Name] = histogram
		}
	}
	return byColumn
}

// histogramOf returns the relative frequency of each value in c. It returns nil if c does not look like a class label,
// because it has null, empty or long values, or too many distinct ones.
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

// findSortColumn guesses which column the files are sorted by. It compares h with histograms sampled later in the
// files, and returns the alphabetically first column whose two distributions barely overlap, or "" if there is none.
func (h classHistograms) findSortColumn(later classHistograms) (column string) {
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

// sortNotifier holds the one-shot callback that is invoked if a stream's files appear to be sorted by class.
type sortNotifier struct {
	started atomic.Bool                         // whether WatchSorting has been called
	report  atomic.Pointer[func(column string)] // the callback; set to nil when it is used
}

// notify invokes the callback to report that the files are sorted by the named column. It does nothing if column is
// empty or the callback has already been invoked.
func (n *sortNotifier) notify(column string) {
	if column == "" {
		return
	}
	if report := n.report.Swap(nil); report != nil {
		(*report)(column)
	}
}

// WatchSorting arranges for report to be called at most once, with a column name, if the files appear to be sorted by
// that column. The first rows are checked immediately if they fill two shuffle windows, and later windows as they are
// read. Only the first call has any effect.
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
		s.sorting.notify(first.findSortColumn(later))
	}
}

// sortDetector detects files that are sorted by class, by comparing the label distribution of each shuffle window with
// the first window's distribution.
type sortDetector struct {
	notifier *sortNotifier
	first    classHistograms // nil until a window has been probed; empty if that window has no class column
}

// checkWindow samples the class labels in w and reports the files as sorted if their distribution differs sharply from
// the first window's distribution.
func (d *sortDetector) checkWindow(ctx context.Context, w *storage.Window) {
	hasFirstWindow := d.first != nil
	hasNoClassColumn := hasFirstWindow && len(d.first) == 0
	isWatching := d.notifier.report.Load() != nil
	if !isWatching || hasNoClassColumn {
		return
	}
	now := sampleHistograms(ctx, w.Table, 0, w.Len())
	if !hasFirstWindow {
		d.first = now // if sampleHistograms returned nil, the next window is tried
		return
	}
	d.notifier.notify(d.first.findSortColumn(now))
}
