package writing

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/value"
	"github.com/shardfeed/shardfeed/shards"
)

// columnData holds a column's values and their original type, before conversion to a wider schema.
type stored struct {
	batch.Column
	about column
	null  []bool // one flag per row; nil if no row is null
	// isWhole is true if the column is known to hold complete Python values as type-tagged JSON, rather than one
	// field of a dict.
	isWhole bool
}

// valueAt returns the value at the given row, in the encoding of package value. Lists are not converted to tensors.
func (s stored) value(row int) (v value.Buffer) {
	kind := s.about.Kind
	if s.about.Bool {
		kind = "bool"
	}
	switch {
	case s.null != nil && s.null[row]:
		v.Add(value.Null, nil)
	case kind == jsonKind:
		v.ParseTagged(s.Row(row).Data, nil)
	case s.about.isNested():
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
	columns map[string]stored
	value   func(key string, row int) []byte
}

// toRowSet converts b to a rowSet, without copying the column data.
func (b rowBatch) rows() rowSet {
	r := rowSet{count: b.Rows, columns: make(map[string]stored, len(b.Data))}
	for i, c := range b.Data {
		r.columns[c.Name] = stored{c, b.Columns[i], b.null[c.Name], b.Columns[i].Kind == jsonKind && b.Columns[i].Key == ""}
	}
	r.value = func(key string, row int) []byte {
		var v value.Buffer
		if exact, ok := r.columns[key+value.ExactSuffix]; ok && len(exact.Row(row).Data) > 0 {
			v.ParseTagged(exact.Row(row).Data, func(name string) []byte { return r.columns[name].value(row) })
		} else if own, ok := r.columns[key]; ok {
			v = own.value(row)
		} else {
			v.Add(value.Null, nil)
		}
		return v
	}
	return r
}

// write converts the rows to the schema given by columns, and writes them to w. The schema must be the rows' original
// schema, or one widened from it by mergeSchemas.
func (r rowSet) write(w *shards.Writer, columns []column) (err error) {
	data, null := make([]batch.Column, len(columns)), make([][]bool, len(columns))
	for i, want := range columns {
		own, has := r.columns[want.Name]
		switch {
		case want.Kind == exactKind && !has:
			data[i], _, err = r.tagged(want, func(row int) ([]byte, value.References) {
				return r.value(want.Key, row), r.references(columns, want.Key, row)
			})
		case want.Kind == jsonKind && want.Key == "" && !own.isWhole:
			data[i], null[i], err = r.tagged(want, func(row int) ([]byte, value.References) { return r.value(want.Name, row), nil })
		case !has || own.null != nil && !slices.Contains(own.null, false):
			data[i], null[i] = zeros(want.Field, r.count), slices.Repeat([]bool{true}, r.count)
		case want.Kind == jsonKind && own.about.Kind != jsonKind:
			data[i], null[i], err = r.tagged(want, func(row int) ([]byte, value.References) { return own.value(row), nil })
		default:
			data[i], err = own.widened(want.Field)
			data[i] = inUnit(data[i], own.about.unit(), want.unit())
			null[i] = own.null
		}
		if err != nil {
			return err
		}
	}
	return w.WriteNulls(data, null)
}

// collectReferences returns the text, binary and image values in the given row of the columns that belong to key. The
// JSON encoding of that dict entry can then refer to these values instead of duplicating them.
func (r rowSet) references(columns []column, key string, row int) value.References {
	known := value.References{}
	for _, c := range columns {
		if own, ok := r.columns[c.Name]; ok && c.Key == key && own.about.isBytes() {
			known.Add(c.Name, own.value(row))
		}
	}
	return known
}

// buildJSONColumn builds the column described by want, by encoding valueAt(row) as type-tagged JSON for every row. It
// also returns a null flag for each row.
func (r rowSet) tagged(want column, at func(row int) ([]byte, value.References)) (c batch.Column, null []bool, err error) {
	c, null = zeros(want.Field, r.count), make([]bool, r.count)
	for row := range r.count {
		v, known := at(row)
		null[row] = value.Tag(v[0]) == value.Null
		if !null[row] {
			if c.Data, err = value.AppendTagged(c.Data, v, known); err != nil {
				return c, nil, fmt.Errorf("column %q: %w", want.key(), err)
			}
		}
		if len(c.Data) > math.MaxInt32 {
			return c, nil, refuse("column %q is too large to store as JSON (more than 2 GiB in a batch of %d rows); "+
				"convert its values to a single type, which can be stored without JSON", want.key(), r.count)
		}
		c.Offsets[row+1] = int32(len(c.Data))
	}
	return c, null, nil
}

// zeroColumn returns a column for f with the given number of rows. Its values are zero, or empty lists if f is
// variable-length.
func zeros(f batch.Field, rows int) batch.Column {
	if f.Ragged() {
		return batch.Column{Field: f, Rows: rows, Offsets: make([]int32, rows+1)}
	}
	return batch.Column{Field: f, Rows: rows, Data: make([]byte, rows*f.RowBytes())}
}

// convertTo returns the column converted to the field want, which may have a wider numeric type or variable-length
// rows.
func (s stored) widened(want batch.Field) (c batch.Column, err error) {
	c = s.Column
	if want.Ragged() && !c.Ragged() {
		c.Offsets = make([]int32, c.Rows+1)
		if s.null != nil {
			c.Data = nil
		}
		for i := range c.Rows {
			c.Offsets[i+1] = c.Offsets[i]
			if s.null != nil && s.null[i] {
				continue
			}
			c.Offsets[i+1] += int32(c.Shape[0])
			if s.null != nil {
				c.Data = append(c.Data, s.Row(i).Data...)
			}
		}
	}
	c.Data, err = valuesAs(c, want.Type)
	c.Field = want
	return c, err
}

// copyTable copies the table in dir to w, converting its rows to the wider schema given by columns.
func copyTable(ctx context.Context, w *shards.Writer, dir string, columns []column) error {
	flat, err := shards.Open(dir, shards.Options{Nulls: true})
	if err != nil {
		return err
	}
	defer flat.Close()
	units, err := flat.TimeUnits()
	if err != nil {
		return err
	}
	var whole *shards.Table
	if slices.ContainsFunc(columns, func(c column) bool { return c.Kind == jsonKind || c.Kind == exactKind }) {
		if whole, err = shards.Open(dir, shards.Options{Nulls: true, Whole: true}); err != nil {
			return err
		}
		defer whole.Close()
	}
	const rows = 64
	for first := 0; first < flat.Len(); first += rows {
		if err := copyRows(ctx, w, flat, whole, units, stepOf(first, min(first+rows, flat.Len())), columns); err != nil {
			return err
		}
	}
	return nil
}

// copyRows copies the rows selected by step to w, converting them to the schema given by columns. flat and whole are
// the same table, opened with and without flattening of nested values. whole may be nil if no column is stored as
// JSON. units gives the unit of each time column.
func copyRows(ctx context.Context, w *shards.Writer, flat, whole *shards.Table, units map[string]time.Duration, step batch.Step, columns []column) error {
	b, err := flat.Read(ctx, step)
	if err != nil {
		return err
	}
	defer b.Release()
	r := rowSet{count: len(step.Samples), columns: map[string]stored{}}
	for i, c := range flat.Columns() {
		s := stored{Column: b.Layout.At(b.Slab, i), about: column{Kind: c.Kind, traits: traits{Holds: "list"}}}
		s.about.Unit = units[c.Name]
		for _, null := range b.Nulls[c.Name] {
			s.null = append(s.null, null.Row)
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
