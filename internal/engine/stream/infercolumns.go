package stream

import (
	"context"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine/keep"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file determines the output columns of a stream before training starts, by running the user's transform on some
// rows.

// InferColumns determines the stream's output columns, if they are not yet known, by running the transform until it
// produces a row. It returns an error if the transform drops every row.
func (s *Stream) InferColumns(ctx context.Context) error {
	if s.columns != nil {
		return nil
	}
	search := newColumnSearch(s) // passes each output to inferColumnsFrom
	search.isDone = func() bool { return s.columns != nil }
	if err := search.run(ctx); err != nil {
		return err
	}
	if s.columns != nil {
		return nil
	}
	if search.reachedLimit() {
		return s.noRowsError(fmt.Sprintf("the first %d rows", search.rows))
	}
	return s.noRowsError("the input files")
}

// inferColumnsFrom infers the stream's schema from a sample of the transform's output. Without sequence packing, the
// schema is simply that of output.
//
// With packing, it consists of the per-token columns followed by the per-document columns. Later calls may add
// per-token columns that only some documents have.
func (s *Stream) inferColumnsFrom(output *transformOutput) error {
	if s.packing == nil {
		if output.rows() > 0 {
			s.columns = s.describeColumns(output)
		}
		return nil
	}
	if output.rows() > 0 {
		if err := s.inferPackedColumns(output); err != nil {
			return err
		}
	}
	if s.columns != nil {
		s.detectOptionalColumns(output)                     // adds the columns that only some documents have
		return s.reportDroppedColumns(output, s.isOptional) // later rows may show that an optional column can be packed
	}
	return nil
}

// describeColumns returns the schema of the transform's output. Columns are assumed to be numeric. For in-process
// transforms, a column that matches an input column in name, type and shape inherits its logical type, such as
// "string".
func (s *Stream) describeColumns(output *transformOutput) (columns []storage.Column) {
	stored := s.Head().Columns() // the columns of the files
	for _, c := range output.columns {
		column := storage.Column{Field: c.Field, Kind: "number"}
		i := slices.IndexFunc(stored, func(other storage.Column) bool { return other.Field.Equal(c.Field) })
		if i >= 0 && !s.Foreign {
			column = stored[i]
		}
		columns = append(columns, column)
	}
	return columns
}

// inferPackedColumns updates the schema of a packed stream from a sample of the transform's output. It records the
// column names and the types of per-document columns, and chooses the columns to pack if they are not yet known.
func (s *Stream) inferPackedColumns(output *transformOutput) error {
	columns := s.describeColumns(output)
	for _, c := range columns {
		s.seenColumns[c.Name] = true
	}
	for _, name := range output.omittedColumns { // columns that the transform computed, but did not return
		s.seenColumns[name] = true
	}
	if _, err := s.collectKeptColumns(output); err != nil { // records their types in s.keptTypes
		return err
	}
	if s.columns != nil {
		return nil
	}
	return s.choosePackedColumns(output, columns)
}

// choosePackedColumns sets the schema of a packed stream from a sample of the transform's output, whose schema is
// columns. If output contains no tokens, it leaves s.columns nil so that the caller tries more rows.
func (s *Stream) choosePackedColumns(output *transformOutput, columns []storage.Column) error {
	names, inspected, err := s.packing.Choose(columns, output.columns, s.documentNamer(output))
	if err != nil {
		return err
	}
	var packed []storage.Column
	for _, name := range names {
		i := slices.IndexFunc(columns, func(c storage.Column) bool { return c.Name == name })
		isFirstColumn := len(packed) == 0 // the first chosen column is the tokens
		if isFirstColumn && len(output.columns[i].Data) == 0 {
			return nil
		}
		c := columns[i]
		c.Shape = append([]int{-1}, c.Shape[1:]...) // documents vary in length
		// An out-of-process (Python) transform may return a different integer width from each call, so declare the
		// widest.
		fitsInInt64 := c.Type < batch.Uint64 // excludes Uint64 and the floats, which follow it
		if s.Foreign && fitsInInt64 {
			c.Type = batch.Int64
		}
		packed = append(packed, c)
	}
	for _, name := range s.packing.Keep {
		field, _ := s.keptTypes.Of(name)
		packed = append(packed, storage.Column{Field: field, Kind: keep.Kind})
	}
	s.columns, s.inspectedColumns = packed, inspected
	return nil
}
