package simd

import "golang.org/x/sys/cpu"

// useAVX2 selects the assembly. Tests clear it to run the plain loops.
var useAVX2 = cpu.X86.HasAVX2

// All sizes must be positive.

//go:noescape
func copyAVX2(dst, src *float32, dstStride, srcStride, rows, cols int)

//go:noescape
func addAVX2(dst, src *float32, dstStride, srcStride, rows, cols int)

// copyEvenColumnsAVX2 requires cols, the width of dst, to be a multiple of 4.
//
//go:noescape
func copyEvenColumnsAVX2(dst, src *float32, dstStride, srcStride, rows, cols int)

// maximaAVX2 computes lines output lines of a plane, which vectorLines must allow. top is the input line at which the
// first windows start; it is negative in the padding. argmax may be nil.
//
//go:noescape
func maximaAVX2(p *Pooling, y *float32, argmax []int32, plane *float32, top, lines int)

// In the remaining functions, the sizes must be multiples of vectorLen.

//go:noescape
func transposeAVX2(dst, src *float32, dstStride, srcStride, rows, cols int)

//go:noescape
func reluAVX2(y, x *float32, n int)

//go:noescape
func reluGradientAVX2(dx, dy, y *float32, n int)

//go:noescape
func addVectorsAVX2(sums, a, b *float32, n int)

//go:noescape
func divideBytesAVX2(y *float32, x *uint8, n int, divisor float32)

//go:noescape
func sumAVX2(sums *partialSums, x *float32, n int)

//go:noescape
func centeredDotAVX2(sums *partialSums, x, y *float32, n int, xCenter, yCenter float64)

//go:noescape
func normalizeAVX2(y, x *float32, n int, mean, scale, shift float32)

//go:noescape
func normalizeGradientAVX2(dx, dy, x *float32, n int, mean, scale, shift, slope float32)
