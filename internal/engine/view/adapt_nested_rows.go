package view

import (
	"fmt"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/value"
)

// This file rebuilds the values of a nested column, such as messages, from the flat columns of a batch, such as
// messages.role and messages.content. adapt_nested.go explains when that is necessary.
//
// Each row is built as an encoded value: bytes in the format of package value, which records the type with the data.

// flatBatch holds rows whose struct fields are still stored as separate columns, such as "meta.author".
type flatBatch struct {
	table     *sourceTable
	columns   []batch.Column
	nulls     map[string][]batch.Null // null flags, indexed by column name and row
	isEncoded bool                    // whether values are already serialized by package value
}

// nestColumn rebuilds the named nested column from its flattened fields. The result is binary-encoded if the fields
// are, and JSON otherwise. On error, badRow is the row that could not be rebuilt.
func (b flatBatch) nestColumn(name string) (nested batch.Column, badRow int, err error) {
	fields := b.table.nestedFields[name]
	nested = batch.Column{Field: bytesField(name), Rows: b.columns[0].Rows, Offsets: []int32{0}}
	for row := range nested.Rows {
		nested.Data, err = b.appendNestedValue(nested.Data, fields, row)
		if err != nil {
			return nested, row, fmt.Errorf("cannot combine the datasets: failed to read nested column %q: %w; "+
				"remove any options that truncate or fill the fields of this column", name, err)
		}
		if len(nested.Data) > math.MaxInt32 {
			return nested, row, fmt.Errorf("column %q exceeds 2 GiB in a single batch; reduce the batch size", name)
		}
		nested.Offsets = append(nested.Offsets, int32(len(nested.Data)))
	}
	return nested, 0, nil
}

// appendNestedValue combines the given fields of a row into one nested value and appends its serialized form to data.
func (b flatBatch) appendNestedValue(data []byte, fields []flatField, row int) ([]byte, error) {
	v, err := b.joinFields(fields, row)
	if err != nil {
		return data, err
	}
	if b.isEncoded {
		return append(data, v...), nil
	}
	return value.AppendJSON(data, v)
}

// joinFields combines the given fields of a row into one nested value, skipping fields that are missing from the row's
// file. If every field is missing, the result is marked as missing too.
func (b flatBatch) joinFields(fields []flatField, row int) (v value.Buffer, err error) {
	var joined value.Joined
	allAbsent := true
	for _, f := range fields {
		cell := b.encodedCell(f.column, row)
		if value.IsAbsent(cell) {
			continue
		}
		allAbsent = false
		if err := joined.Set(f.path, cell); err != nil {
			return nil, err
		}
	}
	if allAbsent {
		v.Absent()
	} else {
		v.Join(&joined)
	}
	return v, nil
}

// encodedCell returns the value at the given column and row, serialized along with its type.
func (b flatBatch) encodedCell(column, row int) (v value.Buffer) {
	c := b.columns[column]
	if b.isEncoded {
		return c.Row(row).Data
	}
	kind := b.table.Columns()[column].Kind
	switch null := b.nullFlags(c.Name, row); {
	case !null.Any():
		v.Row(c, kind, row, nil)
	case null.Row: // the whole cell is null
		v.Null(kind)
	default: // some of the cell's values are null
		// Row asks about each number and each inner list, as a range of n values. It encodes a null if allNull is true.
		allNull := func(first, n int) bool { return !slices.Contains(null.Values[first:first+n], false) }
		v.Row(c, kind, row, allNull)
	}
	return v
}

// nullFlags returns the null flags at the given column and row. It returns the zero value if the column has no nulls or
// they have been replaced with a fill value.
func (b flatBatch) nullFlags(column string, row int) batch.Null {
	_, hasFillNumber := b.table.fillValue(column)
	_, hasFillText := b.table.opts.FillText[column]
	nulls := b.nulls[column]
	if nulls == nil || hasFillNumber || hasFillText {
		return batch.Null{}
	}
	return nulls[row]
}
