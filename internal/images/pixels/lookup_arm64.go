package pixels

import (
	"math"

	"github.com/shardfeed/shardfeed/internal/images/neon"
)

// minFormulaPixels is the smallest number of pixels for which it pays to replace a lookup table with a formula.
const minFormulaPixels = 1024

// tryComputePlane is a fast path for lookUpPlane. If the lookup table is equivalent to a normalization formula, it
// fills dst by evaluating the formula, and returns true.
//
// Most tables contain the floats that ToTensor and Normalize produce. Computing them suits NEON better, because its
// lookup instruction can only address 64 of the table's 1024 bytes.
func tryComputePlane[T any](dst []T, pix []byte, table *[256]T) bool {
	floats, ok := any(table).(*[256]int32)
	if !ok || len(dst) < minFormulaPixels || !neon.Enabled() {
		return false
	}
	f, ok := findFormula(floats)
	if ok {
		f.compute(any(dst).([]int32), pix)
	}
	return ok
}

// tableFormula contains the constants with which [neon.ComputePlane] normalizes a byte b to (b/255 - mean) / std.
// extra is the correction that turns b/256 into b/255, and high + low equals 1/std. This form avoids division, which
// is slow on some CPUs.
type tableFormula struct{ extra, mean, high, low float32 }

// extraCandidates lists the values to try for tableFormula.extra. The first reproduces the rounding of a division by
// 255 for every byte. The second reproduces the rounding of a multiplication by 1/255.
var extraCandidates = [...]float32{1.0 / 255, 256*float32(1.0/255) - 1}

// compute evaluates the formula for the first channel of each pixel in pix, and stores the float32 bit patterns in
// dst. len(dst) must be at least 2*neon.BlockPixels.
func (f tableFormula) compute(dst []int32, pix []byte) {
	const step = 2 * neon.BlockPixels
	n := len(dst) &^ (step - 1)
	neon.ComputePlane(dst[:n], pix[:4*n], f.extra, f.mean, f.high, f.low)
	if n < len(dst) {
		last := len(dst) - step // the last group overlaps the previous one
		neon.ComputePlane(dst[last:], pix[4*last:4*len(dst)], f.extra, f.mean, f.high, f.low)
	}
}

// findFormula searches for a normalization formula that reproduces all 256 float32 entries of table bit for bit, and
// reports whether it found one. It estimates mean and std from the first and last entries, and also tries adjacent
// floats to allow for rounding errors.
func findFormula(table *[256]int32) (tableFormula, bool) {
	first := math.Float32frombits(uint32(table[0]))
	last := math.Float32frombits(uint32(table[255]))
	roughStd := float32(1 / (float64(last) - float64(first)))
	var computed [256]int32
	for _, stdSteps := range [...]int32{0, -1, 1, -2, 2} {
		std := addULPs(roughStd, stdSteps)
		high := 1 / std
		low := float32(1/float64(std) - float64(high))
		for _, meanSteps := range [...]int32{0, -1, 1} {
			mean := addULPs(-first*std, meanSteps)
			if -mean/std != first || (1-mean)/std != last {
				continue
			}
			for _, extra := range extraCandidates {
				f := tableFormula{extra, mean, high, low}
				f.compute(computed[:], rampPixels[:])
				if computed == *table {
					return f, true
				}
			}
		}
	}
	return tableFormula{}, false
}

// addULPs returns the float32 that is the given number of representable values farther from zero than v. Negative
// steps move toward zero.
func addULPs(v float32, steps int32) float32 {
	return math.Float32frombits(math.Float32bits(v) + uint32(steps))
}

// rampPixels contains 256 pixels whose first channel runs from 0 to 255.
var rampPixels = func() (pix [4 * 256]byte) {
	for b := range 256 {
		pix[4*b] = byte(b)
	}
	return pix
}()
