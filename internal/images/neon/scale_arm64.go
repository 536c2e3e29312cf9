package neon

// ScaleLine sets pixel i of dst to the weighted sum of n consecutive pixels of src, starting at first[i]. weights
// contains n fixed-point weights per output pixel, with 22 fractional bits. n and len(first) must be positive
// multiples of 4.
//
//go:noescape
func ScaleLine(dst, src []byte, first, weights []int32, n int)

// SumLines sets dst to the weighted sum of an even number of lines. Each line is len(dst) bytes long, which must be a
// positive multiple of 32. weights contains one fixed-point weight per line, with 22 fractional bits.
//
//go:noescape
func SumLines(dst, lines []byte, weights []int32)
