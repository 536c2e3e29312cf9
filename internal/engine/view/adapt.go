package view

import (
	"errors"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file converts the columns of sources that store the same data in different forms, so that their rows can
// share an unpacked batch. There are three conversions: scaling times to a common unit (adapt_times.go), rebuilding a
// nested column that a file format has flattened into one column per field (adapt_nested.go), and converting
// numbers from JSON and CSV to floats (adapt_floats.go).

// columnConversions describes how a table's columns are converted to match those of the other sources.
type columnConversions struct {
	timeScales   map[string]int64       // the factor for each time column that needs a finer unit
	nestedFields map[string][]flatField // for each nested column to rebuild, the flat columns that it is made from
	floatColumns map[string]batch.Type  // the new type of each column that is converted to floats

	requestedTypes map[string]string // the user's Options.Types; nil if the table cannot be converted to floats

	// adapted lists the columns after conversion, and is nil if nothing is converted. originalIndices has the index of
	// the first original column behind each of them. For example, nesting turns [m.role, m.text, id] into [m, id],
	// and originalIndices is then [0, 2].
	//
	// Packing converts nothing, but uses adapted to append columns that the table does not store
	// (pack_optional_columns.go).
	adapted         []storage.Column
	originalIndices []int
}

// effectiveColumns returns the table's columns after any conversions that make them compatible with the other sources
// in the dataset.
func (t *sourceTable) effectiveColumns() []storage.Column {
	if t.adapted != nil {
		return t.adapted
	}
	return t.Columns()
}

// matchUnpackedColumns sets s.Columns to a schema shared by all sources, choosing conversions for the columns whose
// types differ. It is used when sequence packing is off.
func (s *schema) matchUnpackedColumns() error {
	s.inferCustomKinds()
	s.warnIfMatricesDiffer()
	for _, t := range s.tables {
		t.timeScales = map[string]int64{}
		t.nestedFields = map[string][]flatField{}
		t.floatColumns = map[string]batch.Type{}
	}
	if err := s.chooseTimeScales(); err != nil {
		return err
	}
	// Each time a column does not match, mark it for nesting or for conversion to floats, and compare the tables again.
	for {
		err := s.matchAdaptedColumns()
		mismatch, isMismatch := errors.AsType[columnMismatchError](err)
		if !isMismatch { // success, or an error that conversion cannot fix
			return err
		}
		if changed := s.markForNesting(mismatch.column) || s.markForFloatConversion(mismatch.column); !changed {
			return err
		}
	}
}

// matchAdaptedColumns recomputes s.Columns by applying the type conversions chosen so far to each source. It returns an
// error if the sources' columns are still incompatible.
func (s *schema) matchAdaptedColumns() error {
	s.Columns = nil
	for _, t := range s.tables {
		t.columnMap, t.emptyColumns = nil, nil
	}
	for _, t := range s.tablesWithSchema() {
		t.setAdaptedColumns(s.encodesValues)
	}
	skipNone := func(*sourceTable, string) bool { return false }
	return s.matchColumns(skipNone)
}

// setAdaptedColumns computes the table's schema after type conversion and stores it in t.adapted. Nested columns are
// binary-encoded if encodeValues is true, and JSON otherwise.
func (t *sourceTable) setAdaptedColumns(encodeValues bool) {
	t.adapted, t.originalIndices = nil, nil
	if len(t.timeScales)+len(t.nestedFields)+len(t.floatColumns) == 0 {
		return
	}
	nestedKind := "json"
	if encodeValues {
		nestedKind = "value"
	}
	parentOf := map[int]string{} // maps the index of a flat column to the nested column that will contain it
	for parent, fields := range t.nestedFields {
		for _, f := range fields {
			parentOf[f.column] = parent
		}
	}
	for i, c := range t.Columns() {
		if parent, isField := parentOf[i]; isField {
			firstField := t.nestedFields[parent][0]
			if i != firstField.column {
				continue // the nested column appears once, in place of its first field
			}
			c = storage.Column{Field: bytesField(parent), Kind: nestedKind}
		} else if to := t.floatColumns[c.Name]; to != 0 {
			c.Type = to
		} else if t.timeScales[c.Name] != 0 {
			c.Type = batch.Int64
		}
		t.adapted = append(t.adapted, c)
		t.originalIndices = append(t.originalIndices, i)
	}
}

// adaptBatches converts the batch read from each table to the schema shared by all tables, and stores the results in
// g.adapted. isEncoded indicates that the batches hold serialized values rather than plain arrays.
func (g *rowGatherer) adaptBatches(isEncoded bool) error {
	for i, t := range g.tables {
		if t.adapted == nil || g.batches[i] == nil {
			continue
		}
		columns, badRow, err := t.adaptBatch(g.batches[i], isEncoded)
		if err != nil {
			// Find the request for the bad row, so that the error names its sample.
			request := slices.IndexFunc(g.refs, func(ref rowRef) bool { return ref.table == i && ref.row == badRow })
			return g.errorAt(&g.refs[request], "%v", err)
		}
		if g.adapted == nil {
			g.adapted = make([][]batch.Column, len(g.tables))
		}
		g.adapted[i] = columns
	}
	return nil
}

// adaptBatch applies the table's type conversions to b and returns the converted columns. isEncoded indicates that each
// value in b is serialized along with its type. On error, badRow is the row that could not be converted.
func (t *sourceTable) adaptBatch(b *batch.Batch, isEncoded bool) (columns []batch.Column, badRow int, err error) {
	scaled := make([]batch.Column, len(t.Columns()))
	for i := range scaled {
		scaled[i], badRow, err = t.scaleTimes(b.Layout.At(b.Slab, i))
		if err != nil {
			return nil, badRow, err
		}
	}
	flat := flatBatch{table: t, columns: scaled, nulls: b.Nulls, isEncoded: isEncoded}
	for i, c := range t.adapted {
		column := scaled[t.originalIndices[i]]
		if t.nestedFields[c.Name] != nil {
			column, badRow, err = flat.nestColumn(c.Name)
		} else {
			column, badRow, err = t.convertFloats(column)
		}
		if err != nil {
			return nil, badRow, err
		}
		columns = append(columns, column)
	}
	return columns, 0, nil
}
