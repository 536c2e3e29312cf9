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
// The columns of a packed stream are, in this order: the tokens, the other per-token columns such as labels, and the
// per-document columns of Packing.Keep.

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
	// The per-token columns end with any late ones, which the stream's first documents did not have. Measure them,
	// because the size limits for packing exclude them.
	for _, late := range columns[len(columns)-s.numLateColumns:] {
		r.lateColumnBytes += len(late.Data)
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
