package neon

// ScaleLine sets pixel i of dst to the weighted sum of the n pixels of src from first[i] on. Each
// pixel has its own n weights, with 22 binary places. n and len(first) are positive multiples of 4.
//
//go:noescape
func ScaleLine(dst, src []byte, first, weights []int32, n int)

// SumLines sets dst to the weighted sum of an even number of lines. They have the length of dst,
// which is a positive multiple of 32. Each line has one weight, with 22 binary places.
//
//go:noescape
func SumLines(dst, lines []byte, weights []int32)
