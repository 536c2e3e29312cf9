package stream

import (
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine/keep"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file checks the output of each transform call against the stream's columns, which were inferred from the first
// rows.
//
// The columns of a packed stream are, in this order:
//  1. The tokens.
//  2. The other per-token columns that the first documents had, such as labels.
//  3. The late columns: optional per-token columns that the first documents lacked (see AddOptional).
//  4. The per-document columns of Packing.Keep.

// normalizeColumns reorders the columns of output to match the stream's schema, so that they can be accessed by index.
// It returns an error if a required column is missing or has the wrong type. Extra columns are dropped if the stream is
// packed, and are an error otherwise.
func (s *Stream) normalizeColumns(output *transformOutput) error {
	switch {
	case output.rows() == 0:
		return nil
	case s.packing != nil:
		return s.normalizePackedColumns(output)
	case s.Transform != nil:
		return s.normalizeUnpackedColumns(output)
	}
	return nil // the rows come straight from the files
}

func (s *Stream) normalizeUnpackedColumns(output *transformOutput) error {
	if len(output.columns) > len(s.columns) {
		return s.columnMismatchError(output)
	}
	columns := make([]batch.Column, len(s.columns))
	for i, want := range s.columns {
		k := output.columnIndex(want.Name)
		if k < 0 || !output.columns[k].Field.Equal(want.Field) {
			return s.columnMismatchError(output)
		}
		columns[i] = output.columns[k]
	}
	output.columns = columns
	return nil
}

func (s *Stream) normalizePackedColumns(output *transformOutput) error {
	columns := make([]batch.Column, 0, len(s.columns))
	for i, want := range s.columns[:s.numTokenColumns()] {
		k := output.columnIndex(want.Name)
		isTokens := i == 0
		switch {
		case k >= 0 && canPackInto(output.columns[k].Field, want.Field):
			columns = append(columns, output.columns[k])
		case !isTokens && s.omitsOptionalColumn(output, want.Name):
			// The column is optional, and no document in this output has it.
			columns = append(columns, emptyColumn(want.Field, output.rows()))
		default:
			return s.columnMismatchError(output)
		}
	}
	// Size limits decide which documents are packed together, and saved states assume sizes without
	// the late columns. Count their bytes, so that they can be subtracted from the output's size.
	lateColumns := columns[len(columns)-s.numLateColumns:]
	for _, c := range lateColumns {
		output.lateColumnBytes += len(c.Data)
	}
	if s.hasKeptColumns() {
		kept, err := s.collectKeptColumns(output)
		if err != nil {
			return err
		}
		columns = append(columns, kept...)
	}
	if err := s.reportDroppedColumns(output, func(string) bool { return false }); err != nil {
		return err
	}
	spans, err := s.packing.FindSpans(output.columns, s.documentNamer(output))
	output.columns, output.spans = columns, spans
	return err
}

// canPackInto reports whether a per-token column described by src can be copied into the packed column dst, widening
// integers if necessary.
func canPackInto(src, dst batch.Field) bool {
	// The types below Uint64 are those whose values all fit into an Int64.
	widens := dst.Type == batch.Int64 && src.Type < batch.Uint64
	if src.Type != dst.Type && !widens {
		return false
	}
	return len(src.Shape) > 0 && slices.Equal(src.Shape[1:], dst.Shape[1:]) // only the number of tokens may differ
}

// columnMismatchError returns an error explaining that the columns of output differ from those the transform returned
// for the stream's first rows.
func (s *Stream) columnMismatchError(output *transformOutput) error {
	var first, now []batch.Field
	for _, c := range s.columns[:s.numTokenColumns()] {
		first = append(first, c.Field)
	}
	for _, c := range output.columns {
		now = append(now, c.Field)
	}
	return fault.Optionf("pipeline: transform %s returned columns %v for the first rows, "+
		"but columns %v for rows of file %s; every call must return the same columns",
		s.Name, first, now, s.files.Path(output.origins[0].file))
}

// reportDroppedColumns calls Packing.OnOmittedColumn for each array column in output that sequence packing discards,
// except those for which skip returns true.
func (s *Stream) reportDroppedColumns(output *transformOutput, skip func(column string) bool) error {
	if err := s.checkTokenTypesPacked(output); err != nil {
		return err
	}
	dropped := slices.Clone(output.omittedColumns) // the transform has already dropped these
	for _, c := range output.columns {
		isPacked := slices.ContainsFunc(s.columns, func(packed storage.Column) bool { return packed.Name == c.Name })
		isText := c.Type == batch.Uint8 && c.Ragged() && len(c.Shape) == 1 // a list of bytes is probably text
		if hasArrays := len(c.Shape) > 0 && len(c.Data) > 0; hasArrays && !isPacked && !isText {
			dropped = append(dropped, c.Name)
		}
	}
	for _, name := range slices.DeleteFunc(dropped, skip) {
		if err := s.packing.OnOmittedColumn(name); err != nil {
			return err
		}
	}
	return nil
}

// checkTokenTypesPacked returns an error if packing would discard token types that differ from their default of 0.
func (s *Stream) checkTokenTypesPacked(output *transformOutput) error {
	if s.columns[0].Name != "input_ids" && s.seenColumns["input_ids"] { // the types belong to tokens that are not packed
		return nil
	}
	for _, name := range keep.TokenTypes {
		if slices.ContainsFunc(s.columns, func(packed storage.Column) bool { return packed.Name == name }) {
			continue
		}
		// A foreign transform returns only the name of a column that is not packed. If the first documents had the
		// column, their values have been checked.
		isNeeded := slices.Contains(output.omittedColumns, name) && !s.seenColumns[name]
		if k := output.columnIndex(name); k >= 0 {
			c := output.columns[k]
			mayBeText := s.Transform == nil && c.Type == batch.Uint8
			isNeeded = !mayBeText && slices.ContainsFunc(c.Data, func(b byte) bool { return b != 0 })
		}
		if isNeeded {
			return fault.Optionf("pipeline: %s: packing would omit column %q because it does not have one number per token in the "+
				"first documents, so the model would train without the token types; correct or remove the column; "+keep.FillAdvice, s.name, name)
		}
	}
	return nil
}
