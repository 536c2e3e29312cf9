package stream

import (
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/shards"
)

// This file checks each result (the output of one call of the transform) against the stream's columns, which were
// learned from the first rows.
//
// The columns of a packed stream are, in this order:
//  1. The tokens.
//  2. The other per-token columns that the first documents had, such as labels.
//  3. The late columns: optional per-token columns that the first documents lacked (see AddOptional).
//  4. The per-document columns of Packing.Keep.

// conformColumns puts the columns of a result into the stream's order, so that later code can find them by index.
// It fails if a required column is missing or has a different type. An extra column is dropped with packing, and is an
// error without.
func (s *Stream) conformColumns(r *result) error {
	switch {
	case r.rows() == 0:
		return nil
	case s.packing != nil:
		return s.conformPacked(r)
	case s.Transform != nil:
		return s.conformUnpacked(r)
	}
	return nil // the rows come straight from the files
}

func (s *Stream) conformUnpacked(r *result) error {
	if len(r.columns) > len(s.columns) {
		return s.columnMismatchError(r)
	}
	columns := make([]batch.Column, len(s.columns))
	for i, want := range s.columns {
		k := r.columnIndex(want.Name)
		if k < 0 || !r.columns[k].Field.Equal(want.Field) {
			return s.columnMismatchError(r)
		}
		columns[i] = r.columns[k]
	}
	r.columns = columns
	return nil
}

func (s *Stream) conformPacked(r *result) error {
	columns := make([]batch.Column, 0, len(s.columns))
	for i, want := range s.columns[:s.numTokenColumns()] {
		k := r.columnIndex(want.Name)
		isTokens := i == 0
		switch {
		case k >= 0 && canPackInto(r.columns[k].Field, want.Field):
			columns = append(columns, r.columns[k])
		case !isTokens && s.lacksOptional(r, want.Name):
			// The column is optional, and no document in this result has it.
			columns = append(columns, emptyColumn(want.Field, r.rows()))
		default:
			return s.columnMismatchError(r)
		}
	}
	// Size limits decide which documents are packed together, and states saved by earlier releases assume sizes
	// without the late columns. Count their bytes, so that they can be subtracted from the result's size.
	lateColumns := columns[len(columns)-s.numLateColumns:]
	for _, c := range lateColumns {
		r.lateColumnBytes += len(c.Data)
	}
	if s.keepsColumns() {
		kept, err := s.collectKeptColumns(r)
		if err != nil {
			return err
		}
		columns = append(columns, kept...)
	}
	s.reportLeftOut(r)
	r.columns = columns
	return nil
}

// canPackInto reports whether a per-token column of a result, got, can be copied into the stream's column want.
func canPackInto(got, want batch.Field) bool {
	// The types below Uint64 are those whose values all fit into an Int64.
	widens := want.Type == batch.Int64 && got.Type < batch.Uint64
	if got.Type != want.Type && !widens {
		return false
	}
	return len(got.Shape) > 0 && slices.Equal(got.Shape[1:], want.Shape[1:]) // only the number of tokens may differ
}

// columnMismatchError returns the error for a result whose columns differ from the first result's.
func (s *Stream) columnMismatchError(r *result) error {
	var first, now []batch.Field
	for _, c := range s.columns[:s.numTokenColumns()] {
		first = append(first, c.Field)
	}
	for _, c := range r.columns {
		now = append(now, c.Field)
	}
	return fault.Optionf("pipeline: transform %s returned columns %v for the first rows, "+
		"but columns %v for rows of file %s; every call must return the same columns",
		s.Name, first, now, s.files.Path(r.origins[0].file))
}

// reportLeftOut notifies Packing.LeftOut of each array column that packing drops from a result.
func (s *Stream) reportLeftOut(r *result) {
	for _, name := range r.leftOut { // the transform has already dropped these
		s.packing.LeftOut(name)
	}
	for _, c := range r.columns {
		isPacked := slices.ContainsFunc(s.columns, func(packed shards.Column) bool { return packed.Name == c.Name })
		isText := c.Type == batch.Uint8 && c.Ragged() && len(c.Shape) == 1 // a list of bytes is probably text
		if isPacked || isText {
			continue
		}
		if hasArrays := len(c.Shape) > 0 && len(c.Data) > 0; hasArrays {
			s.packing.LeftOut(c.Name)
		}
	}
}
