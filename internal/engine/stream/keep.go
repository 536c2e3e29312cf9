package stream

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine/keep"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file handles the kept columns of a packed stream (Packing.Keep). A kept column, such as an image, belongs to a
// whole document, and is not cut along with its tokens. Each document has a list of items in that column, such as
// several images.
//
// In the stream's columns, the kept columns follow the token columns, which have a value for each token. See also
// package keep.

// numTokenColumns returns the number of per-token columns, which precede the per-document columns listed in
// Packing.Keep. Without packing, it returns the total number of columns.
func (s *Stream) numTokenColumns() int {
	if s.packing == nil {
		return len(s.columns)
	}
	return len(s.columns) - len(s.packing.Keep)
}

// isKeptColumn reports whether column i holds extra per-document data, such as images, that the user keeps alongside
// the packed tokens (Packing.Keep).
func (s *Stream) isKeptColumn(i int) bool { return i >= s.numTokenColumns() }

// emptyColumn returns a ragged column in which every row is an empty list.
func emptyColumn(field batch.Field, rows int) batch.Column {
	return batch.Column{Field: field, Rows: rows, Offsets: make([]int32, rows+1)}
}

// TokenColumns returns the names of the packed columns that have a value for each token. It returns nil until
// [Stream.InferColumns] has determined the stream's columns.
func (s *Stream) TokenColumns() (names []string) {
	n := max(0, s.numTokenColumns()) // numTokenColumns can be negative before InferColumns
	for _, c := range s.columns[:n] {
		names = append(names, c.Name)
	}
	return names
}

// InspectedColumns returns the names of the columns that are not packed, but that a transform must still return
// because they describe the documents. It returns nil until [Stream.InferColumns] has determined the stream's columns.
func (s *Stream) InspectedColumns() []string { return s.inspectedColumns }

// KeptField returns the type and shape of the named Packing.Keep column. known is false until a document with a value
// in that column has been seen.
func (s *Stream) KeptField(name string) (_ batch.Field, known bool) { return s.keptTypes.Of(name) }

// collectKeptColumns returns the extra columns, such as images, to keep alongside the packed tokens, in the order of
// Packing.Keep. It also records their types. A column that is missing or empty in output gets an empty list for every
// document.
func (s *Stream) collectKeptColumns(output *transformOutput) ([]batch.Column, error) {
	columns := make([]batch.Column, len(s.packing.Keep))
	described := s.describeColumns(output)
	for i, name := range s.packing.Keep {
		k := output.columnIndex(name)
		row, hasValues := 0, false
		if hasColumn := k >= 0; hasColumn {
			if keep.HasFillValue(name, s.Options) { // fill values have replaced the nulls
				delete(output.nulls, name)
			}
			row, hasValues = output.firstNonEmptyRow(k)
		}
		if !hasValues { // output does not reveal the column's type
			field, _ := s.KeptField(name) // an empty column can do without a known type
			columns[i] = emptyColumn(field, output.rows())
			continue
		}
		if err := s.recordKeptColumnType(described[k]); err != nil {
			return nil, fault.Optionf("pipeline: %s: %w", s.documentName(documentPiece{output: output, row: row}), err)
		}
		columns[i] = output.columns[k]
	}
	return columns, nil
}

// firstNonEmptyRow returns the first row that has a non-empty value in out.columns[column]. ok is false if there is
// none.
func (out *transformOutput) firstNonEmptyRow(column int) (row int, ok bool) {
	for row := range out.rows() {
		if _, items := (documentPiece{output: out, row: row}).documentValue(column); items != 0 {
			return row, true
		}
	}
	return 0, false
}

// recordKeptColumnType records the type of an extra column kept alongside the packed tokens, such as pixel_values. It
// returns an error if the type is unsupported or conflicts with the one seen earlier.
func (s *Stream) recordKeptColumnType(column storage.Column) error {
	if err := keep.Check(column); err != nil {
		return err
	}
	return s.keptTypes.Learn(column.Field)
}

// documentValue returns the raw bytes of per-document column i for p's document, and the number of items, such as
// images, that they contain.
func (p documentPiece) documentValue(i int) (values []byte, n int) {
	c := &p.output.columns[i]
	return keep.Items(c, p.output.nulls[c.Name], p.row)
}

// validateDocumentValues checks that the per-document data attached to doc, such as images, can be packed. Such data
// cannot be split across rows, so a document that has any must fit in one row. tokens is the document's length.
func (s *Stream) validateDocumentValues(doc documentPiece, tokens int) error {
	if !s.hasKeptColumns() {
		return nil
	}
	// With kept columns, the file reader accepts nulls in every column. So check the token columns too, and reject
	// the nulls that would silently become zeros.
	for _, c := range s.columns {
		if nulls := doc.output.nulls[c.Name]; nulls != nil {
			if err := keep.CheckNull(c.Name, nulls[doc.row], s.packing.Keep, s.Options); err != nil {
				return fault.Optionf("pipeline: %s: %w", s.documentName(doc), err)
			}
		}
	}
	for i := s.numTokenColumns(); i < len(s.columns); i++ {
		_, items := doc.documentValue(i)
		if items == 0 {
			continue
		}
		switch {
		case s.columns[i].Name == keep.Positions && items != tokens: // position_ids has one item per token
			return fault.Optionf("pipeline: %s: column %q has %d positions, but the document has %d tokens; "+
				"provide one position per token", s.documentName(doc), keep.Positions, items, tokens)
		case tokens > s.packing.Length:
			return fault.Optionf("pipeline: %s has %d tokens, which exceeds the packed length of %d: "+keep.TooLongAdvice,
				s.documentName(doc), tokens, s.packing.Length)
		}
	}
	return nil
}

// The search for a column that the first documents lack gives up after this many input rows, or bytes of output.
const (
	keptSearchRows  = 1 << 14
	keptSearchBytes = 1 << 28
)

// HasKeptColumn reports whether the named Packing.Keep column has been seen in the transform's output so far.
func (s *Stream) HasKeptColumn(name string) bool {
	if _, known := s.KeptField(name); known { // some document has had a value in it
		return true
	}
	// A column that was always empty counts too, unless it is position_ids. The shape of that column's values
	// determines the shape of every batch, so a value must have been seen.
	return name != keep.Positions && s.seenColumns[name]
}

// searchUntil transforms rows from the start of the files until isFound returns true or a limit is reached.
func (s *Stream) searchUntil(ctx context.Context, isFound func() bool) error {
	search := newColumnSearch(s)
	search.isDone = func() bool {
		return isFound() || search.rows >= keptSearchRows || search.outputBytes >= keptSearchBytes
	}
	return search.run(ctx)
}

// FindKeptColumn runs the transform on more rows until the named Packing.Keep column appears, since the first documents
// may lack it. It returns "" if the column is found, and otherwise a description of the columns seen, for an error
// message. It must be called after InferColumns.
func (s *Stream) FindKeptColumn(ctx context.Context, name string) (seen string, err error) {
	if err := s.searchUntil(ctx, func() bool { return s.HasKeptColumn(name) }); err != nil {
		return "", err
	}
	if s.HasKeptColumn(name) {
		return "", nil
	}
	return fmt.Sprintf("the first rows of %s contain the array columns %q", s.name, slices.Sorted(maps.Keys(s.seenColumns))), nil
}
