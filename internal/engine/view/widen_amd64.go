package view

import (
	"golang.org/x/sys/cpu"

	"github.com/shardfeed/shardfeed/batch"
)

// widenVectors converts values of a common token type to int64 with AVX2. It returns false, without writing
// anything, if the CPU or the type is unsupported, or if there are fewer than 8 values.
func widenVectors(to, values []byte, fromType batch.Type) bool {
	const int64Bytes, minCount = 8, 8
	switch count := len(to) / int64Bytes; {
	case !cpu.X86.HasAVX2 || count < minCount:
		return false
	case fromType == batch.Int32:
		widenInt32(to, values[:4*count])
	case fromType == batch.Uint32:
		widenUint32(to, values[:4*count])
	case fromType == batch.Uint16:
		widenUint16(to, values[:2*count])
	default:
		return false
	}
	return true
}

// These functions are implemented in assembly. Each converts values from the type in its name to int64.

//go:noescape
func widenInt32(to, values []byte)

//go:noescape
func widenUint32(to, values []byte)

//go:noescape
func widenUint16(to, values []byte)
