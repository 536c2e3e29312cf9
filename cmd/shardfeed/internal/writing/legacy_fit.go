package writing

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/value"
)

// columnData holds a column's values and their original type, before conversion to a wider schema.
type columnData struct {
	batch.Column
	desc   column
	isNull []bool // one flag per row; nil if no row is null
	// isWhole is true if the column is known to hold complete Python values as type-tagged JSON, rather than one
	// field of a dict.
	isWhole bool
}

// valueAt returns the value at the given row, in the encoding of package value. Lists are not converted to tensors.
func (s columnData) valueAt(row int) (v value.Buffer) {
	kind := s.desc.Kind
	if s.desc.Bool {
		kind = "bool"
	}
	switch {
	case s.isNull != nil && s.isNull[row]:
		v.Add(value.Null, nil)
	case kind == jsonKind:
		v.ParseTagged(s.Row(row).Data, nil)
	case s.desc.isNested():
		v.Row(s.Column, kind, row, func(int, int) bool { return false })
	default:
		v.Row(s.Column, kind, row, nil)
	}
	return v
}

// rowSet is a group of rows that can be written with a wider schema. The rows come either from Python or from an
// existing table.
type rowSet struct {
	count   int
	columns map[string]columnData
	value   func(key string, row int) []byte
}

// toRowSet converts b to a rowSet, without copying the column data.
func (b rowBatch) toRowSet() rowSet {
	r := rowSet{count: b.Rows, columns: make(map[string]columnData, len(b.Data))}
	for i, c := range b.Data {
		r.columns[c.Name] = columnData{c, b.Columns[i], b.null[c.Name], b.Columns[i].Kind == jsonKind && b.Columns[i].Key == ""}
	}
	r.value = func(key string, row int) []byte {
		var v value.Buffer
		if exact, ok := r.columns[key+value.ExactSuffix]; ok && len(exact.Row(row).Data) > 0 {
			v.ParseTagged(exact.Row(row).Data, func(name string) []byte { return r.columns[name].valueAt(row) })
		} else if own, ok := r.columns[key]; ok {
			v = own.valueAt(row)
		} else {
			v.Add(value.Null, nil)
		}
		return v
	}
	return r
}

// write converts the rows to the schema given by columns, and writes them to w. The schema must be the rows' original
// schema, or one widened from it by mergeSchemas.
func (r rowSet) write(w *storage.Writer, columns []column) (err error) {
	data, null := make([]batch.Column, len(columns)), make([][]bool, len(columns))
	for i, want := range columns {
		own, has := r.columns[want.Name]
		switch {
		case want.Kind == exactKind && !has:
			data[i], _, err = r.buildJSONColumn(want, func(row int) ([]byte, value.References) {
				return r.value(want.Key, row), r.collectReferences(columns, want.Key, row)
			})
		case want.Kind == jsonKind && want.Key == "" && !own.isWhole:
			data[i], null[i], err = r.buildJSONColumn(want, func(row int) ([]byte, value.References) { return r.value(want.Name, row), nil })
		case !has || own.isNull != nil && !slices.Contains(own.isNull, false):
			data[i], null[i] = zeroColumn(want.Field, r.count), slices.Repeat([]bool{true}, r.count)
		case want.Kind == jsonKind && own.desc.Kind != jsonKind:
			data[i], null[i], err = r.buildJSONColumn(want, func(row int) ([]byte, value.References) { return own.valueAt(row), nil })
		default:
			data[i], err = own.convertTo(want.Field)
			data[i] = convertTimeUnit(data[i], own.desc.unit(), want.unit())
			null[i] = own.isNull
		}
		if err != nil {
			return err
		}
	}
	return w.WriteNulls(data, null)
}

// collectReferences returns the text, binary and image values in the given row of the columns that belong to key. The
// JSON encoding of that dict entry can then refer to these values instead of duplicating them.
func (r rowSet) collectReferences(columns []column, key string, row int) value.References {
	known := value.References{}
	for _, c := range columns {
		if own, ok := r.columns[c.Name]; ok && c.Key == key && own.desc.isBytes() {
			known.Add(c.Name, own.valueAt(row))
		}
	}
	return known
}

// buildJSONColumn builds the column described by want, by encoding valueAt(row) as type-tagged JSON for every row. It
// also returns a null flag for each row.
func (r rowSet) buildJSONColumn(want column, valueAt func(row int) ([]byte, value.References)) (c batch.Column, null []bool, err error) {
	c, null = zeroColumn(want.Field, r.count), make([]bool, r.count)
	for row := range r.count {
		v, known := valueAt(row)
		null[row] = value.Tag(v[0]) == value.Null
		if !null[row] {
			if c.Data, err = value.AppendTagged(c.Data, v, known); err != nil {
				return c, nil, fmt.Errorf("column %q: %w", want.key(), err)
			}
		}
		if len(c.Data) > math.MaxInt32 {
			return c, nil, inputErrorf("column %q is too large to store as JSON (more than 2 GiB in a batch of %d rows); "+
				"convert its values to a single type, which can be stored without JSON", want.key(), r.count)
		}
		c.Offsets[row+1] = int32(len(c.Data))
	}
	return c, null, nil
}

// zeroColumn returns a column for f with the given number of rows. Its values are zero, or empty lists if f is
// variable-length.
func zeroColumn(f batch.Field, rows int) batch.Column {
	if f.Ragged() {
		return batch.Column{Field: f, Rows: rows, Offsets: make([]int32, rows+1)}
	}
	return batch.Column{Field: f, Rows: rows, Data: make([]byte, rows*f.RowBytes())}
}

// convertTo returns the column converted to the field want, which may have a wider numeric type or variable-length
// rows.
func (s columnData) convertTo(want batch.Field) (c batch.Column, err error) {
	c = s.Column
	if want.Ragged() && !c.Ragged() {
		c.Offsets = make([]int32, c.Rows+1)
		if s.isNull != nil {
			c.Data = nil
		}
		for i := range c.Rows {
			c.Offsets[i+1] = c.Offsets[i]
			if s.isNull != nil && s.isNull[i] {
				continue
			}
			c.Offsets[i+1] += int32(c.Shape[0])
			if s.isNull != nil {
				c.Data = append(c.Data, s.Row(i).Data...)
			}
		}
	}
	c.Data, err = convertValues(c, want.Type)
	c.Field = want
	return c, err
}

// copyTable copies the table in dir to w, converting its rows to the wider schema given by columns.
func copyTable(ctx context.Context, w *storage.Writer, dir string, columns []column) error {
	flat, err := storage.Open(dir, storage.Options{Nulls: true})
	if err != nil {
		return err
	}
	defer flat.Close()
	units, err := flat.TimeUnits()
	if err != nil {
		return err
	}
	var whole *storage.Table
	if slices.ContainsFunc(columns, func(c column) bool { return c.Kind == jsonKind || c.Kind == exactKind }) {
		if whole, err = storage.Open(dir, storage.Options{Nulls: true, Whole: true}); err != nil {
			return err
		}
		defer whole.Close()
	}
	const rows = 64
	for first := 0; first < flat.Len(); first += rows {
		if err := copyRows(ctx, w, flat, whole, units, stepForRange(first, min(first+rows, flat.Len())), columns); err != nil {
			return err
		}
	}
	return nil
}

// copyRows copies the rows selected by step to w, converting them to the schema given by columns. flat and whole are
// the same table, opened with and without flattening of nested values. whole may be nil if no column is stored as
// JSON. units gives the unit of each time column.
func copyRows(ctx context.Context, w *storage.Writer, flat, whole *storage.Table, units map[string]time.Duration, step batch.Step, columns []column) error {
	b, err := flat.Read(ctx, step)
	if err != nil {
		return err
	}
	defer b.Release()
	r := rowSet{count: len(step.Samples), columns: map[string]columnData{}}
	for i, c := range flat.Columns() {
		s := columnData{Column: b.Layout.At(b.Slab, i), desc: column{Kind: c.Kind, traits: traits{Holds: "list"}}}
		s.desc.Unit = units[c.Name]
		for _, null := range b.Nulls[c.Name] {
			s.isNull = append(s.isNull, null.Row)
		}
		r.columns[c.Name] = s
	}
	if whole != nil {
		values, err := whole.Read(ctx, step)
		if err != nil {
			return err
		}
		defer values.Release()
		r.value = func(key string, row int) []byte { return values.Column(key).Row(row).Data }
	}
	return r.write(w, columns)
}
