package view

import "github.com/shardfeed/shardfeed/batch"

// copyAs copies the numbers in src to dst, converting them from srcType to dstType. dstType must be either srcType or
// int64.
func copyAs(dst []byte, dstType batch.Type, src []byte, srcType batch.Type) {
	if dstType == srcType {
		copy(dst, src)
		return
	}
	if widenVectors(dst, src, srcType) { // the SIMD fast path has done the conversion
		return
	}
	// batch.Append converts each value to int64. Appending to wide[:0] writes the results into the memory of dst.
	wide := batch.View[int64](batch.Column{Field: batch.Field{Type: batch.Int64}, Data: dst})
	batch.Append(wide[:0], batch.Column{Field: batch.Field{Type: srcType}, Data: src})
}
