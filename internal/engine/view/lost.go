package view

import (
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/internal/storage"
)

// LostFiles is the set of missing or corrupt files that a Reader has found so far, and determines which samples are
// unreadable as a result. It is immutable and safe for concurrent use.
type LostFiles struct {
	Rows int // the total number of rows in the lost files

	reader  *Reader
	files   map[*sourceTable][]*storage.LostError // nil if nothing is lost
	windows sync.Map                              // caches, by windowKey, whether a window has a lost document
}

// windowKey identifies a packing window: a range of consecutive documents that are packed together.
type windowKey struct {
	packed *Set // the packed dataset that contains the window
	first  int  // the window's first document
}

// NewLostFiles returns an empty LostFiles for the Reader's dataset.
func (r *Reader) NewLostFiles() *LostFiles { return &LostFiles{reader: r} }

// isLostFile reports whether err was caused by a missing or corrupt file.
func isLostFile(err error) bool {
	_, lost := errors.AsType[*storage.LostError](err)
	return lost
}

// AsLostFile returns the LostError in err's chain if it refers to one of the Reader's files, and nil otherwise.
func (r *Reader) AsLostFile(err error) *storage.LostError {
	if lost, ok := errors.AsType[*storage.LostError](err); ok && r.tableContaining(lost) != nil {
		return lost
	}
	return nil
}

// tableContaining returns the table that contains the unreadable file lost.File, or nil if there is none.
func (r *Reader) tableContaining(lost *storage.LostError) *sourceTable {
	for _, t := range r.tables {
		switch {
		case t.Table == lost.Table: // the error comes from reading the table's rows
			return t
		case t.lengthReader == lost.Table: // from measuring their lengths
			return t
		case t.passthrough == Data(lost.Table): // from a shards.Table that is used as custom data
			return t
		}
	}
	return nil
}

// With returns a copy of l that also includes lost, which must come from Reader.AsLostFile. If l already covers all
// rows of that file, With returns l itself.
func (l *LostFiles) With(lost *storage.LostError) *LostFiles {
	t := l.reader.tableContaining(lost)
	newRows := 0
	for row := lost.First; row < lost.End; row++ {
		if !l.anyRowLost(t, row, row+1) {
			newRows++
		}
	}
	if newRows == 0 {
		return l
	}
	updated := &LostFiles{
		Rows:   l.Rows,
		reader: l.reader,
		files:  map[*sourceTable][]*storage.LostError{},
	}
	if !l.hasFileInOtherTable(t, lost) { // sources may share a file, whose rows count only once
		updated.Rows += newRows
	}
	maps.Copy(updated.files, l.files)
	updated.files[t] = append(slices.Clip(l.files[t]), lost)
	return updated
}

// hasFileInOtherTable reports whether the unreadable file lost.File has already been recorded for a table other than t.
// This can happen when two tables read the same file.
func (l *LostFiles) hasFileInOtherTable(t *sourceTable, lost *storage.LostError) bool {
	for other, files := range l.files {
		if other != t && slices.ContainsFunc(files, func(e *storage.LostError) bool { return e.File == lost.File }) {
			return true
		}
	}
	return false
}

// anyRowLost reports whether any row of t in [first, end) is in a file known to be missing or corrupt.
func (l *LostFiles) anyRowLost(t *sourceTable, first, end int) bool {
	overlaps := func(lost *storage.LostError) bool { return first < lost.End && lost.First < end }
	return slices.ContainsFunc(l.files[t], overlaps)
}

// Has reports whether sample, a plain or packed row, depends on a missing or corrupt file.
func (l *LostFiles) Has(sample int) bool {
	if l.files == nil {
		return false
	}
	set := l.reader.rows
	return set.inRange(sample) && l.isSampleLost(set, sample)
}

// isSampleLost reports whether the given sample of s depends on a missing or corrupt file. s may be the whole dataset
// or any part of it that is not bucketed.
func (l *LostFiles) isSampleLost(s *Set, sample int) bool {
	node, row := s.resolveSample(sample) // node is either a table or a set of packed rows
	if node.table != nil {
		return l.anyRowLost(node.table, row, row+1)
	}
	return l.isPackedRowLost(node, row)
}

// isPackedRowLost reports whether a packed row depends on a missing or corrupt file.
//
// Documents are packed in windows, and the layout of each row depends on every document in its window. So one
// unreadable document invalidates the whole window. This holds even on machines that have already computed the layout,
// because all machines must skip the same rows.
func (l *LostFiles) isPackedRowLost(packed *Set, row int) bool {
	documents := packed.child
	first, end := packed.plan.Window(row)
	if documents.table != nil {
		return l.anyRowLost(documents.table, first, end)
	}
	// The documents come from a selection or a join, so check them one by one, and cache the answer.
	key := windowKey{packed: packed, first: first}
	if cached, ok := l.windows.Load(key); ok {
		return cached.(bool)
	}
	anyLost := false
	for document := first; document < end && !anyLost; document++ {
		anyLost = l.isSampleLost(documents, document)
	}
	l.windows.Store(key, anyLost)
	return anyLost
}
