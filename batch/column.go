package batch

import (
	"fmt"
	"unsafe"
)

// Column is a column of a batch. It points into the batch's memory (the slab) and is valid as long as the slab is.
//
// A row consists of items, which are the entries along its first dimension. In a ragged column, the number of items
// varies from row to row.
type Column struct {
	Field
	Rows int
	Data []byte // the values of all rows
	// Offsets holds the index of the first item of each row, then the number of
	// items. It is nil unless the column is ragged.
	Offsets []int32
	// Bool reports that the values of a Uint8 column are booleans, so that pipeline.Own does not treat them as bytes.
	// It applies only to columns that a program builds: [Values] and [Ragged] set it, and [From] preserves it.
	// In batches read from files, it is always false.
	Bool bool
}

// Row returns row i as a column of its items. Use View to read its values.
// For example, if each row of c has the shape [5 3], the result has 5 Rows of shape [3].
func (c Column) Row(i int) Column {
	var first, count int // the range of items in row i
	switch {
	case c.Ragged():
		first, count = int(c.Offsets[i]), int(c.Offsets[i+1]-c.Offsets[i])
	case len(c.Shape) > 0:
		first, count = i*c.Shape[0], c.Shape[0]
	default: // a single value
		first, count = i, 1
	}
	items := Column{Field: c.Item(), Rows: count, Bool: c.Bool}
	itemBytes := items.RowBytes()
	end := (first + count) * itemBytes
	items.Data = c.Data[first*itemBytes : end : end]
	return items
}

// View returns the values of a column without a copy. They are valid as long as
// the slab is. It panics if T is not the type of the column, or if the data is
// not aligned. For Float16 and BFloat16, which Go lacks, T must be uint16.
func View[T Element](c Column) []T {
	var zero T
	want := TypeOf[T]()
	stored := c.Type
	if stored == Float16 || stored == BFloat16 {
		stored = Uint16
	}
	if stored != want {
		panic(fmt.Sprintf("batch: cannot view column %v as type %v; use batch.Append to convert its values", c.Field, want))
	}
	if len(c.Data) == 0 {
		return nil
	}
	p := unsafe.Pointer(unsafe.SliceData(c.Data))
	if uintptr(p)%unsafe.Alignof(zero) != 0 {
		panic(fmt.Sprintf("batch: column %v is not aligned to %d bytes", c.Field, unsafe.Alignof(zero)))
	}
	return unsafe.Slice((*T)(p), len(c.Data)/int(unsafe.Sizeof(zero)))
}

// Append appends the values of a column to dst, converted to T. For example, it
// reads labels as []int from a column of any type. It panics if the column has
// type Float16 or BFloat16.
func Append[T Element | int](dst []T, c Column) []T {
	switch c.Type {
	case Int8:
		return appendConverted[int8](dst, c)
	case Int16:
		return appendConverted[int16](dst, c)
	case Int32:
		return appendConverted[int32](dst, c)
	case Int64:
		return appendConverted[int64](dst, c)
	case Uint8:
		return appendConverted[uint8](dst, c)
	case Uint16:
		return appendConverted[uint16](dst, c)
	case Uint32:
		return appendConverted[uint32](dst, c)
	case Uint64:
		return appendConverted[uint64](dst, c)
	case Float32:
		return appendConverted[float32](dst, c)
	case Float64:
		return appendConverted[float64](dst, c)
	}
	panic(fmt.Sprintf("batch: cannot convert column %v: Go has no 16-bit float type; use View[uint16] instead", c.Field))
}

// appendConverted converts the values of column c from type Stored to type T, appends them to dst, and returns the
// extended slice.
func appendConverted[Stored Element, T Element | int](dst []T, c Column) []T {
	// View requires aligned data, but data from a Parquet page may be unaligned. Copy it in that case.
	if size := c.Type.Size(); address(c.Data)%uintptr(size) != 0 {
		aligned := bytesOf(make([]Stored, len(c.Data)/size))
		c.Data = aligned[:copy(aligned, c.Data)]
	}
	for _, v := range View[Stored](c) {
		dst = append(dst, T(v))
	}
	return dst
}

// address returns the address of the first byte of b.
func address(b []byte) uintptr { return uintptr(unsafe.Pointer(unsafe.SliceData(b))) }
