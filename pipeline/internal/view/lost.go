package view

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/pipeline/internal/groups"
	"github.com/shardfeed/shardfeed/shards"
)

// Losses is the set of lost (missing or corrupt) files that a Reader has found so far. It determines which
// samples are unreadable as a result. It is immutable, and therefore safe for concurrent use.
type Losses struct {
	Rows    int // the total number of rows in the lost files
	SkipBad int // the highest Options.SkipBad of their tables

	reader  *Reader
	files   map[*table][]*shards.LostError // nil if nothing is lost
	windows sync.Map                       // caches, by windowKey, whether a window has a lost document
}

// windowKey identifies a packing window: a range of consecutive documents that are packed together.
type windowKey struct {
	packed *Set // the grouping that the window belongs to
	first  int  // the window's first document
}

// NoLosses returns the Losses to start with.
func (r *Reader) NoLosses() *Losses { return &Losses{reader: r} }

// Loss returns the loss that an error reports, or nil if it isn't about a table of the Reader.
func (r *Reader) Loss(err error) *shards.LostError {
	if lost, ok := errors.AsType[*shards.LostError](err); ok && r.tableOf(lost) != nil {
		return lost
	}
	return nil
}

// tableOf returns the table that a lost file belongs to, or nil. The error may come from the table's main reader,
// from the one that measures lengths, or from a shards.Table that is used as custom data.
func (r *Reader) tableOf(lost *shards.LostError) *table {
	for _, t := range r.tables {
		if t.Table == lost.Table || t.lengths == lost.Table || t.own == Data(lost.Table) {
			return t
		}
	}
	return nil
}

// With returns a copy of l that includes lost, which must come from Reader.Loss. It returns l itself if all of
// those rows are already included.
func (l *Losses) With(lost *shards.LostError) *Losses {
	t := l.reader.tableOf(lost)
	newRows := 0
	for row := lost.First; row < lost.End; row++ {
		if !l.overlaps(t, row, row+1) {
			newRows++
		}
	}
	if newRows == 0 {
		return l
	}
	totalRows := l.Rows
	if !l.hasFileInOtherTable(t, lost) { // sources may share a file, whose rows count only once
		totalRows += newRows
	}
	updated := &Losses{Rows: totalRows, SkipBad: max(l.SkipBad, t.opts.SkipBad), reader: l.reader}
	updated.files = map[*table][]*shards.LostError{}
	maps.Copy(updated.files, l.files)
	updated.files[t] = append(slices.Clip(l.files[t]), lost)
	return updated
}

// hasFileInOtherTable reports whether l already includes the lost file for a table other than t.
func (l *Losses) hasFileInOtherTable(t *table, lost *shards.LostError) bool {
	for other, files := range l.files {
		if other != t && slices.ContainsFunc(files, func(e *shards.LostError) bool { return e.File == lost.File }) {
			return true
		}
	}
	return false
}

// overlaps reports whether one of the rows of a table from first to end-1 is lost.
func (l *Losses) overlaps(t *table, first, end int) bool {
	return slices.ContainsFunc(l.files[t], func(lost *shards.LostError) bool { return first < lost.End && lost.First < end })
}

// Has reports whether a sample is lost. sample is numbered as in a batch, so it is never a bucket.
func (l *Losses) Has(sample int) bool {
	if l.files == nil {
		return false
	}
	set := l.reader.rows
	return sample >= 0 && sample < set.n && l.has(set, sample)
}

// has is like Has, but sample is numbered within s, which may be any set of plain or packed rows in the tree.
func (l *Losses) has(s *Set, sample int) bool {
	node, i := s.find(sample)
	if node.table != nil { // row i of a table
		return l.overlaps(node.table, i, i+1)
	}
	// Otherwise, the sample is packed row i of node, and node.child contains the documents.
	//
	// Planning a packed row requires the lengths of all documents in its window. Some machines may have planned
	// the window before the file was lost, but all must agree. So one lost document makes all packed rows of its
	// window lost.
	first, end := node.plan.Window(i)
	if t := node.child.table; t != nil {
		return l.overlaps(t, first, end)
	}
	// The documents come from a selection or a join, so check them one by one, and cache the answer.
	key := windowKey{node, first}
	if lost, ok := l.windows.Load(key); ok {
		return lost.(bool)
	}
	lost := false
	for document := first; document < end && !lost; document++ {
		lost = l.has(node.child, document)
	}
	l.windows.Store(key, lost)
	return lost
}

// openPlan plans the packed rows or buckets of a set. If a file is lost, it retries with the row lengths that
// are stored in the index.
func (s *Set) openPlan(cfg groups.Config) (*groups.Plan, error) {
	ctx := cfg.Options.Context
	plan, err := groups.Open(ctx, cfg)
	if !isLost(err) {
		return plan, err
	}
	if cfg.Strategy == groups.Buckets {
		return nil, fmt.Errorf("%w: %s", err, BucketsNeedAll)
	}
	// The index stores a histogram of row lengths for each shard. These are usable only if s is a whole table, and
	// the plan divides its rows into the same shards.
	sameShards := slices.Equal(cfg.Shards, s.sizes.Shards)
	if t := s.table; t != nil && sameShards {
		histogramOf, storedErr := t.lengths.StoredLengths(ctx, t.tokenColumn)
		if storedErr != nil {
			return nil, storedErr
		}
		if histogramOf != nil {
			cfg.Stored = func() (func(int) (map[int]int, error), error) { return histogramOf, nil }
			return groups.Open(ctx, cfg)
		}
	}
	return nil, fmt.Errorf("%w: cannot skip this file because packing requires the row lengths; restore the file. "+
		"To make files skippable, store their lengths with write(), shardfeed convert or shardfeed index --lengths, "+
		"and call pack() before select() or split()", err)
}

// BucketsNeedAll is the advice for a lost file of data in buckets.
const BucketsNeedAll = "cannot skip a missing or corrupt file in a bucketed dataset; " +
	"restore the file, or start a new run without it"

// isLost reports whether err is about a missing or corrupt file.
func isLost(err error) bool {
	_, lost := errors.AsType[*shards.LostError](err)
	return lost
}

// firstReadable returns the first row of the table that isn't lost, or 0 if all are.
func (t *table) firstReadable() int {
	if t.isOwn() { // custom data has no files
		return 0
	}
	for row := 0; row < t.Len(); {
		_, err := t.LengthsIn(t.opts.Context, t.tokenColumn, row, row+1)
		lost, ok := errors.AsType[*shards.LostError](err)
		if !ok {
			return row
		}
		row = max(row+1, lost.End)
	}
	return 0
}
