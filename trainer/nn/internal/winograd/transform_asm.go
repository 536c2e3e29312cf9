//go:build amd64 || arm64

package winograd

import (
	"runtime"

	"golang.org/x/sys/cpu"
)

// useAssembly selects the assembly for NEON or AVX2. Tests clear it to run the plain loops.
var useAssembly = runtime.GOARCH == "arm64" || cpu.X86.HasAVX2

// factors holds the constants that the assembly loads, in the order of their registers.
//
//lint:ignore U1000 only the assembly uses it
var factors = [...]float32{p, q, p * p, q * q, scaleZero, scaleP, p * scaleP, scaleQ, q * scaleQ}

//go:noescape
func transformVectors(t transform, dst, src *float32, dstStride, srcStride, dstStep, srcStep, count, cols int)
