package pixels

import (
	"math"

	"github.com/shardfeed/shardfeed/shards/images/internal/neon"
)

// minComputed is the size of the smallest plane that repays the search for a formula.
const minComputed = 1024

// computePlane gives the result of lookUpPlane if it finds a formula for the table, and reports
// whether it did. Most tables hold the floats of ToTensor and Normalize. NEON computes those
// instead of looking them up, since one of its lookups reaches only 64 of their 1024 bytes.
func computePlane[T any](dst []T, pix []byte, table *[256]T) bool {
	floats, ok := any(table).(*[256]int32)
	if !ok || len(dst) < minComputed || !neon.Enabled() {
		return false
	}
	f, ok := findFormula(floats)
	if ok {
		f.compute(any(dst).([]int32), pix)
	}
	return ok
}

// tableFormula has the arguments of [neon.ComputePlane]. extra turns b/256 into b/255, and the sum
// of high and low is 1/std. That avoids a division, which is slow on some processors.
type tableFormula struct{ extra, mean, high, low float32 }

// With these values of extra, every byte rounds as in floatOf: divided by 255, or multiplied by 1/255.
var extras = [...]float32{1.0 / 255, 256*float32(1.0/255) - 1}

// compute stores the values for every fourth byte of pix. There are at least two blocks of them.
func (f tableFormula) compute(dst []int32, pix []byte) {
	const step = 2 * neon.Block
	n := len(dst) &^ (step - 1)
	neon.ComputePlane(dst[:n], pix[:4*n], f.extra, f.mean, f.high, f.low)
	if n < len(dst) {
		last := len(dst) - step // the rest, and some values again
		neon.ComputePlane(dst[last:], pix[4*last:4*len(dst)], f.extra, f.mean, f.high, f.low)
	}
}

// findFormula returns a formula with which the kernel gives the bits of all 256 entries. The first
// and the last entry tell mean and std but for their rounding, so it tries their neighbors too.
func findFormula(table *[256]int32) (tableFormula, bool) {
	first := math.Float32frombits(uint32(table[0]))
	last := math.Float32frombits(uint32(table[255]))
	roughStd := float32(1 / (float64(last) - float64(first)))
	var computed [256]int32
	for _, stdSteps := range [...]int32{0, -1, 1, -2, 2} {
		std := neighbor(roughStd, stdSteps)
		high := 1 / std
		low := float32(1/float64(std) - float64(high))
		for _, meanSteps := range [...]int32{0, -1, 1} {
			mean := neighbor(-first*std, meanSteps)
			if -mean/std != first || (1-mean)/std != last {
				continue
			}
			for _, extra := range extras {
				f := tableFormula{extra, mean, high, low}
				f.compute(computed[:], everyByte[:])
				if computed == *table {
					return f, true
				}
			}
		}
	}
	return tableFormula{}, false
}

// neighbor returns the float32 that lies some steps farther from 0 than v.
func neighbor(v float32, steps int32) float32 {
	return math.Float32frombits(math.Float32bits(v) + uint32(steps))
}

// everyByte has 256 pixels, whose first channel counts from 0 to 255.
var everyByte = func() (pix [4 * 256]byte) {
	for b := range 256 {
		pix[4*b] = byte(b)
	}
	return pix
}()
