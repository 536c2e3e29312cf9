package strips

import (
	"unsafe"

	"golang.org/x/sys/cpu"

	"github.com/shardfeed/shardfeed/batch"
)

// Prefetch starts loading the first size bytes of each row into the CPU cache.
//
//go:noescape
func Prefetch(rows []Row, size int)

// Fence makes the uncached writes of Split visible to other cores.
func Fence()

// split is the AVX implementation of Split. It returns the number of rows copied, which is rounded down to a multiple
// of 16 to fill whole cache lines, or 0 if the CPU lacks AVX.
func split(columns *[4]unsafe.Pointer, rows []Row, from, size int, bypass bool, ahead Ahead) int {
	n := len(rows) &^ 15
	if !cpu.X86.HasAVX || n == 0 {
		return 0
	}
	if size == 4 {
		split4(columns, bypass, rows, from, n, ahead, ahead.pace(n/16))
	} else {
		split8(columns, bypass, rows, from, n, ahead, ahead.pace(n/8))
	}
	return n
}

// copyVectors is the AVX implementation of Copy. It does nothing and returns false if the CPU lacks AVX, rows is
// empty, or size is smaller than one vector.
func copyVectors(dst []byte, stride int, rows []Row, from, size int, ahead Ahead) bool {
	if !cpu.X86.HasAVX || len(rows) == 0 || size < 32 {
		return false
	}
	copy32(At(dst[:(len(rows)-1)*stride+size]).ptr, stride, rows, from, size, ahead, ahead.pace(len(rows)))
	return true
}

// convertVectors is the AVX implementation of Floats. It does nothing and returns false if the CPU or the type is
// unsupported, or if there are too few values.
func convertVectors(dst []float32, stride int, rows []Row, from, size int, typ batch.Type, ahead Ahead) bool {
	n := size / typ.Size()
	if !cpu.X86.HasAVX || len(rows) == 0 || n < 4 {
		return false
	}
	to, pace := unsafe.Pointer(unsafe.SliceData(dst[:(len(rows)-1)*stride+n])), ahead.pace(len(rows))
	switch {
	case typ == batch.Int32:
		fromInt32(to, 4*stride, rows, from, n, ahead, pace)
	case typ == batch.Int64 && cpu.X86.HasAVX512DQ && cpu.X86.HasAVX512VL:
		fromInt64(to, 4*stride, rows, from, n, ahead, pace)
	case typ == batch.Float64:
		fromFloat64(to, 4*stride, rows, from, n, ahead, pace)
	default:
		return false
	}
	return true
}

// join is the AVX implementation of Join. It returns the number of rows copied, which is n rounded down to a multiple
// of 8, or 0 if the CPU lacks AVX.
func join(strip unsafe.Pointer, stride int, columns *[4]unsafe.Pointer, n, size int) int {
	n &^= 7
	if !cpu.X86.HasAVX || n == 0 {
		return 0
	}
	if size == 4 {
		join4(strip, stride, columns, n)
	} else {
		join8(strip, stride, columns, n)
	}
	return n
}

// The following functions copy n values from each row. The values must fill at least one vector, and rows must not be
// empty.

//go:noescape
func copy32(dst unsafe.Pointer, stride int, rows []Row, from, n int, ahead Ahead, pace int)

//go:noescape
func fromInt32(dst unsafe.Pointer, stride int, rows []Row, from, n int, ahead Ahead, pace int)

//go:noescape
func fromInt64(dst unsafe.Pointer, stride int, rows []Row, from, n int, ahead Ahead, pace int)

//go:noescape
func fromFloat64(dst unsafe.Pointer, stride int, rows []Row, from, n int, ahead Ahead, pace int)

// The following functions copy n rows. n must be a positive multiple of 16 for splitting, and of 8 for joining.

//go:noescape
func split4(columns *[4]unsafe.Pointer, bypass bool, rows []Row, from, n int, ahead Ahead, pace int)

//go:noescape
func split8(columns *[4]unsafe.Pointer, bypass bool, rows []Row, from, n int, ahead Ahead, pace int)

//go:noescape
func join4(strip unsafe.Pointer, stride int, columns *[4]unsafe.Pointer, n int)

//go:noescape
func join8(strip unsafe.Pointer, stride int, columns *[4]unsafe.Pointer, n int)
