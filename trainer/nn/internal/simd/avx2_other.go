//go:build !amd64

package simd

// useAVX2 is always false on this architecture, so the functions below are never called.
var useAVX2 = false

func copyAVX2(dst, src *float32, dstStride, srcStride, rows, cols int) { panic("unreachable") }
func addAVX2(dst, src *float32, dstStride, srcStride, rows, cols int)  { panic("unreachable") }
func copyEvenColumnsAVX2(dst, src *float32, dstStride, srcStride, rows, cols int) {
	panic("unreachable")
}
func maximaAVX2(p *Pooling, y *float32, argmax []int32, plane *float32, top, lines int) {
	panic("unreachable")
}
func transposeAVX2(dst, src *float32, dstStride, srcStride, rows, cols int) { panic("unreachable") }
func reluAVX2(y, x *float32, n int)                                         { panic("unreachable") }
func reluGradientAVX2(dx, dy, y *float32, n int)                            { panic("unreachable") }
func addVectorsAVX2(sums, a, b *float32, n int)                             { panic("unreachable") }
func divideBytesAVX2(y *float32, x *uint8, n int, divisor float32)          { panic("unreachable") }
func sumAVX2(sums *partialSums, x *float32, n int)                          { panic("unreachable") }
func centeredDotAVX2(sums *partialSums, x, y *float32, n int, xCenter, yCenter float64) {
	panic("unreachable")
}
func normalizeAVX2(y, x *float32, n int, mean, scale, shift float32) { panic("unreachable") }
func normalizeGradientAVX2(dx, dy, x *float32, n int, mean, scale, shift, slope float32) {
	panic("unreachable")
}
