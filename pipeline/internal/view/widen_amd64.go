package view

import (
	"golang.org/x/sys/cpu"

	"github.com/shardfeed/shardfeed/batch"
)

// widenVectors converts values of a common token type to int64 with AVX2. It returns false, without writing
// anything, if the CPU or the type is unsupported, or if there are fewer than 8 values.
func widenVectors(to, values []byte, of batch.Type) bool {
	switch n := len(to) / 8; {
	case !cpu.X86.HasAVX2 || n < 8:
		return false
	case of == batch.Int32:
		widenInt32(to, values[:4*n])
	case of == batch.Uint32:
		widenUint32(to, values[:4*n])
	case of == batch.Uint16:
		widenUint16(to, values[:2*n])
	default:
		return false
	}
	return true
}

//go:noescape
func widenInt32(to, values []byte)

//go:noescape
func widenUint32(to, values []byte)

//go:noescape
func widenUint16(to, values []byte)
