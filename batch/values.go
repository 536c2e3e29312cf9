package batch

import (
	"fmt"
	"slices"
	"unsafe"
)

// Values returns a fixed-shape column with the given values, to be passed to
// [From]. shape is the shape of a row. Values panics if shape has a variable
// length (use [Ragged] for that), or if the last row is incomplete.
//
// The column normally shares the memory of values. Only int and bool values are copied, to convert them to
// the types used in files: int to Int64, and bool to Uint8 with 0 or 1. For text, see [Strings].
func Values[T Element | int | bool](name string, values []T, shape ...int) Column {
	c := Column{Field: Field{Name: name, Shape: shape}}
	c.Type, c.Data = encodeValues(values)
	_, c.Bool = any(values).([]bool)
	valuesPerRow := c.Field.Values()
	if valuesPerRow > 0 {
		c.Rows = len(values) / valuesPerRow
	}
	if c.Ragged() || c.Rows*valuesPerRow != len(values) {
		panic(fmt.Sprintf("batch: cannot split %d values evenly into rows of column %v", len(values), c.Field))
	}
	return c
}

// Ragged returns a column with a copy of the given rows, which may
// differ in length, to be passed to [From].
func Ragged[T Element | int | bool](name string, rows [][]T) Column {
	c := Column{Field: Field{Name: name, Shape: []int{-1}}, Rows: len(rows), Offsets: make([]int32, 1, len(rows)+1)}
	c.Type, _ = encodeValues[T](nil) // only the type is needed
	_, c.Bool = any(rows).([][]bool)
	for _, row := range rows {
		_, data := encodeValues(row)
		c.Data = append(c.Data, data...)
		c.Offsets = append(c.Offsets, c.Offsets[len(c.Offsets)-1]+int32(len(row)))
	}
	return c
}

// Strings returns a ragged column with the bytes of each text, to be passed to [From]. To read a text,
// convert the Data of its [Column.Row].
func Strings(name string, texts []string) Column {
	rows := make([][]byte, len(texts))
	for i, text := range texts {
		rows[i] = unsafe.Slice(unsafe.StringData(text), len(text)) // Ragged only reads it
	}
	return Ragged(name, rows)
}

// encodeValues returns the column type and raw bytes that represent values. The bytes alias values, unless T is int or
// bool.
func encodeValues[T Element | int | bool](values []T) (Type, []byte) {
	switch values := any(values).(type) {
	case []int:
		wide := make([]int64, len(values))
		for i, v := range values {
			wide[i] = int64(v)
		}
		return Int64, bytesOf(wide)
	case []bool:
		return Uint8, slices.Clone(bytesOf(values))
	}
	return typeOf[T](), bytesOf(values)
}

// bytesOf reinterprets values as a byte slice without copying.
func bytesOf[T Element | int | bool](values []T) []byte {
	var zero T
	return unsafe.Slice((*byte)(unsafe.Pointer(unsafe.SliceData(values))), len(values)*int(unsafe.Sizeof(zero)))
}
