// Package schema describes the columns of a table, and the user's selection of them.
// It reads no files.
package schema

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"

	"github.com/apache/arrow/go/v15/arrow/float16"

	"github.com/shardfeed/shardfeed/batch"
)

// Column describes a column of a table: see shards.Column.
type Column struct {
	batch.Field
	Kind    string
	Classes []string
}

// isList reports whether the rows are lists of different lengths, and not text or bytes.
func (c Column) isList() bool { return c.Ragged() && (c.Kind == "number" || c.Kind == "bool") }

// Sizes returns the size of a row of each column in bytes, or of an item if the
// column is ragged, and reports whether any column is ragged.
func Sizes(fields []batch.Field) (sizes []int, ragged bool) {
	for _, f := range fields {
		if f.Ragged() {
			ragged, f = true, f.Item()
		}
		sizes = append(sizes, f.RowBytes())
	}
	return sizes, ragged
}

// SameFields returns an error that shows the first difference between the columns
// of two files.
func SameFields(first string, want []batch.Field, name string, got []batch.Field) error {
	if slices.EqualFunc(want, got, batch.Field.Equal) {
		return nil
	}
	for i := range max(len(want), len(got)) {
		a, b := "missing", "missing"
		if i < len(want) {
			a = want[i].String()
		}
		if i < len(got) {
			b = got[i].String()
		}
		if a != b {
			return fmt.Errorf("shards: the columns differ: column %d is %s in %s, and %s in %s", i, a, first, b, name)
		}
	}
	return nil
}

// Number returns a number of a type, or nil if the type doesn't have it.
func Number(t batch.Type, v float64) []byte {
	order := binary.NativeEndian
	switch t {
	case batch.Float16:
		half := float16.New(float32(v))
		if math.IsInf(float64(half.Float32()), 0) && !math.IsInf(v, 0) {
			return nil
		}
		return order.AppendUint16(nil, half.Uint16())
	case batch.Float32:
		if math.IsInf(float64(float32(v)), 0) && !math.IsInf(v, 0) {
			return nil
		}
		return order.AppendUint32(nil, math.Float32bits(float32(v)))
	case batch.Float64:
		return order.AppendUint64(nil, math.Float64bits(v))
	}
	bits := 8 * t.Size()
	low, high := -math.Ldexp(1, bits-1), math.Ldexp(1, bits-1)
	if t >= batch.Uint8 {
		low, high = 0, math.Ldexp(1, bits)
	}
	if !(v >= low && v < high && v == math.Trunc(v)) {
		return nil
	}
	n := uint64(int64(v))
	if v >= 1<<63 {
		n = uint64(v)
	}
	switch bits {
	case 8:
		return []byte{byte(n)}
	case 16:
		return order.AppendUint16(nil, uint16(n))
	case 32:
		return order.AppendUint32(nil, uint32(n))
	}
	return order.AppendUint64(nil, n)
}

// Ragged returns the index of a variable-length column.
func Ragged(fields []batch.Field, column string) (int, error) {
	i := slices.IndexFunc(fields, func(f batch.Field) bool { return f.Name == column && f.Ragged() })
	if i < 0 {
		return 0, fmt.Errorf("shards: there is no column %q with rows of different lengths: the columns are %v", column, fields)
	}
	return i, nil
}
