package traits

import (
	"math"
	"strconv"
)

// IsText reports whether all formats in f store numbers as decimal text. Such files do not distinguish
// integers from floats without a fraction.
func (f Format) IsText() bool { return f == JSON || f == CSV || f == CSV+","+JSON }

// TextFloat32 rounds x, which was parsed from decimal text, as strconv.ParseFloat rounds the shortest text of x
// to a float32. It reports false if x is out of range.
//
// float32(x) would round the text twice, which can go wrong if x is halfway between two float32 values.
// An example is 7.038531e-26.
func TextFloat32(x float64) (_ float32, ok bool) {
	rounded := float32(x)
	if float64(rounded) == x {
		return rounded, true
	}
	mayBeHalfway := math.Float64bits(x)&(1<<28-1) == 0 // x has at most one bit more than a float32
	if !mayBeHalfway {
		return rounded, !math.IsInf(float64(rounded), 0)
	}
	x, err := strconv.ParseFloat(strconv.FormatFloat(x, 'e', -1, 64), 32)
	return float32(x), err == nil
}
