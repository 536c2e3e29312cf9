// Package strips copies data between row-major and column-major layouts.
//
// The fastest routines operate on a "strip": 16 adjacent bytes of each row, which hold either four 4-byte columns or
// two 8-byte columns.
package strips

import (
	"unsafe"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/encoding/float16"
)

// Size is the width of a strip in bytes.
const Size = 16

// Columns returns the number of columns in a strip whose values are size bytes wide, or 1 if strips do not support
// that size.
func Columns(size int) int {
	if size == 4 || size == 8 {
		return Size / size
	}
	return 1
}

// Row is the address of a row. Accesses are not bounds-checked, so the memory must remain valid and include every
// byte that is copied.
type Row struct{ ptr unsafe.Pointer }

// At returns the Row that starts at the first byte of b.
func At(b []byte) Row { return Row{unsafe.Pointer(unsafe.SliceData(b))} }

// Add returns the row that begins n bytes later.
func (r Row) Add(n int) Row { return Row{unsafe.Add(r.ptr, n)} }

// Bytes returns size bytes of the row, starting at byte offset from.
func (r Row) Bytes(from, size int) []byte { return rowSlice[byte](r, from, size) }

// Split copies the strip at byte offset from in each row into separate columns. size is the width of a value,
// either 4 or 8 bytes. If bypass is set, the writes may bypass the CPU caches, and the caller must call Fence after
// the last Split.
func Split(columns [][]byte, rows []Row, from, size int, bypass bool, ahead Ahead) {
	var to [Size / 4]unsafe.Pointer
	for i, c := range columns {
		to[i] = unsafe.Pointer(unsafe.SliceData(c[:len(rows)*size]))
		bypass = bypass && uintptr(to[i])%cacheLine == 0
	}
	done := split(&to, rows, from, size, bypass, ahead)
	if done == len(rows) {
		return
	}
	if done == 0 {
		Prefetch(ahead.Rows, ahead.Size)
	}
	for i, c := range columns {
		copyScalar(c[done*size:], size, rows[done:], from+i*size, size)
	}
}

// Join is the inverse of Split: it interleaves columns into strip, whose rows are stride bytes apart. size is the
// width of a value in bytes.
func Join(strip []byte, stride int, columns [][]byte, size int) {
	n := len(columns[0]) / size
	if n == 0 {
		return
	}
	var from [Size / 4]unsafe.Pointer
	for i := range Size / size {
		from[i] = unsafe.Pointer(unsafe.SliceData(columns[i][:n*size]))
	}
	strip = strip[:(n-1)*stride+Size]
	done := join(unsafe.Pointer(unsafe.SliceData(strip)), stride, &from, n, size)
	if done == n {
		return
	}
	for i, c := range columns {
		Spread(strip[done*stride+i*size:], stride, c[done*size:], size)
	}
}

// Spread copies the values in column, which are size bytes each, to positions stride bytes apart in dst.
func Spread(dst []byte, stride int, column []byte, size int) {
	switch size {
	case 1:
		spreadValues[uint8](dst, stride, column)
	case 2:
		spreadValues[uint16](dst, stride, column)
	case 4:
		spreadValues[uint32](dst, stride, column)
	case 8:
		spreadValues[uint64](dst, stride, column)
	default:
		for i := 0; i < len(column)/size; i++ {
			copy(dst[i*stride:], column[i*size:(i+1)*size])
		}
	}
}

func spreadValues[T uint8 | uint16 | uint32 | uint64](dst []byte, stride int, column []byte) {
	for i, v := range rowSlice[T](At(column), 0, len(column)) {
		*(*T)(unsafe.Pointer(&dst[i*stride])) = v
	}
}

// Copy copies size bytes of each row, starting at offset from, to positions stride bytes apart in dst.
func Copy(dst []byte, stride int, rows []Row, from, size int, ahead Ahead) {
	if !copyVectors(dst, stride, rows, from, size, ahead) {
		ahead.interleave(len(rows), func(begin, end int) { copyScalar(dst[begin*stride:], stride, rows[begin:end], from, size) })
	}
}

func copyScalar(dst []byte, stride int, rows []Row, from, size int) {
	switch {
	case len(rows) == 0:
	case size == 1:
		copyValues[uint8](dst, stride, rows, from)
	case size == 2:
		copyValues[uint16](dst, stride, rows, from)
	case size == 4:
		copyValues[uint32](dst, stride, rows, from)
	case size == 8:
		copyValues[uint64](dst, stride, rows, from)
	default:
		for i, row := range rows {
			copy(dst[i*stride:][:size], rowSlice[byte](row, from, size))
		}
	}
}

func copyValues[T uint8 | uint16 | uint32 | uint64](dst []byte, stride int, rows []Row, from int) {
	to := At(dst[:(len(rows)-1)*stride+int(unsafe.Sizeof(*new(T)))])
	for i, row := range rows {
		*(*T)(to.Add(i * stride).ptr) = *(*T)(row.Add(from).ptr)
	}
}

// rowSlice reinterprets the byte range [from, from+size) of row as a []T without copying.
func rowSlice[T any](row Row, from, size int) []T {
	return unsafe.Slice((*T)(unsafe.Add(row.ptr, from)), size/int(unsafe.Sizeof(*new(T))))
}

// Floats is like Copy, but converts the values from typ to float32. stride is measured in float32 elements.
func Floats(dst []float32, stride int, rows []Row, from, size int, typ batch.Type, ahead Ahead) {
	if !convertVectors(dst, stride, rows, from, size, typ, ahead) {
		ahead.interleave(len(rows), func(begin, end int) { convertScalar(dst[begin*stride:], stride, rows[begin:end], from, size, typ) })
	}
}

func convertScalar(dst []float32, stride int, rows []Row, from, size int, typ batch.Type) {
	switch typ {
	case batch.Int8:
		convert[int8](dst, stride, rows, from, size)
	case batch.Int16:
		convert[int16](dst, stride, rows, from, size)
	case batch.Int32:
		convert[int32](dst, stride, rows, from, size)
	case batch.Int64:
		convert[int64](dst, stride, rows, from, size)
	case batch.Uint8:
		convert[uint8](dst, stride, rows, from, size)
	case batch.Uint16:
		convert[uint16](dst, stride, rows, from, size)
	case batch.Uint32:
		convert[uint32](dst, stride, rows, from, size)
	case batch.Uint64:
		convert[uint64](dst, stride, rows, from, size)
	case batch.Float64:
		convert[float64](dst, stride, rows, from, size)
	case batch.Float16:
		for i, row := range rows {
			for k, bits := range rowSlice[uint16](row, from, size) {
				dst[i*stride+k] = float16.Float32(bits)
			}
		}
	}
}

func convert[T batch.Element](dst []float32, stride int, rows []Row, from, size int) {
	for i, row := range rows {
		numbers := rowSlice[T](row, from, size)
		out := dst[i*stride:][:len(numbers)]
		for k, v := range numbers {
			out[k] = float32(v)
		}
	}
}
