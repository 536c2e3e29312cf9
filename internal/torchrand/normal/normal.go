// Package normal generates standard normal samples in the same way as PyTorch's CPU generator.
//
// The results are bit-identical to PyTorch's on x86-64 with AVX2. On other processors, PyTorch's results differ in
// the last bits.
package normal

import (
	"math"

	"github.com/shardfeed/shardfeed/internal/torchrand"
)

// block is the number of values that PyTorch computes together. The first half of a block's random words determines
// the radii of a Box-Muller transform, and the second half determines the angles.
const block = 16

// Fill fills dst with standard normal samples, as Tensor.normal_ does for float32. It reports whether m still matches
// PyTorch's generator.
//
// If len(dst) is odd and less than 16, PyTorch caches a sample for a later call. Fill discards that sample, and
// returns false. It also returns false if PyTorch would have used a cached sample.
func Fill(dst []float32, m *torchrand.MT19937) (sameState bool) {
	if len(dst) < block {
		fillSmall(dst, m)
		return len(dst)%2 == 0 && !m.HasNormal()
	}
	var buffer [32 * block]uint32
	for rest := dst; len(rest) > 0; {
		words := buffer[:min(len(buffer), len(rest))]
		m.Fill(words)
		boxMuller(rest, words)
		rest = rest[len(words):]
	}
	if len(dst)%block != 0 { // recompute the last 16 values from new random words
		m.Fill(buffer[:block])
		boxMuller(dst[len(dst)-block:], buffer[:block])
	}
	return true
}

// fillSmall implements Fill for fewer than 16 values. It computes one Box-Muller pair at a time, in float64.
func fillSmall(dst []float32, m *torchrand.MT19937) {
	for i := 0; i < len(dst); i += 2 {
		sin, cos := math.Sincos(2 * math.Pi * m.Float64())
		radius := math.Sqrt(-2 * math.Log1p(-m.Float64()))
		copy(dst[i:], []float32{float32(radius * cos), float32(radius * sin)})
	}
}

// boxMullerGeneric converts random 32-bit words to standard normal samples in dst, using the Box-Muller transform. It
// works in blocks of 16, and ignores an incomplete last block.
func boxMullerGeneric(dst []float32, words []uint32) {
	for ; len(words) >= block; dst, words = dst[block:], words[block:] {
		for i := range block / 2 {
			radius := float32(math.Sqrt(float64(-2 * log(1-torchrand.Fraction(words[i])))))
			sin, cos := sincos(2 * math.Pi * torchrand.Fraction(words[i+block/2]))
			dst[i] = float32(radius*cos) + 0 // adding 0 turns -0 into +0
			dst[i+block/2] = float32(radius*sin) + 0
		}
	}
}

// PyTorch approximates log, sin and cos with the polynomials of Stephen Moshier's Cephes library.
// The highest power comes first.
var (
	logTerms = [...]float32{
		7.0376836292e-2, -1.1514610310e-1, 1.1676998740e-1, -1.2420140846e-1, 1.4249322787e-1,
		-1.6668057665e-1, 2.0000714765e-1, -2.4999993993e-1, 3.3333331174e-1,
	}
	sinTerms = [...]float32{-1.9515295891e-4, 8.3321608736e-3, -1.6666654611e-1}
	cosTerms = [...]float32{2.443315711809948e-5, -1.388731625493765e-3, 4.166664568298827e-2}

	// These are split into parts, so that multiples of the large part are exact.
	ln2Parts       = [...]float32{0.693359375, -2.12194440e-4}
	quarterPiParts = [...]float32{0.78515625, 2.4187564849853515625e-4, 3.77489497744594108e-8}
)

// fma approximates a fused multiply-add, x*y+z. It rounds twice, so about 1 in 2^29 results differs from the hardware
// instruction in the last bit. An exact version would be several times slower.
func fma(x, y, z float32) float32 { return float32(float64(x)*float64(y) + float64(z)) }

func polynomial(terms []float32, x float32) float32 {
	sum := terms[0]
	for _, term := range terms[1:] {
		sum = fma(sum, x, term)
	}
	return sum
}

// log returns the natural logarithm of v, which must be positive and not subnormal.
func log(v float32) float32 {
	// v is (1+x) * 2^exponent, with 1+x from √½ to √2.
	fraction, power := math.Frexp(float64(v))
	if float32(fraction) < math.Sqrt2/2 {
		fraction *= 2
		power--
	}
	x := float32(fraction - 1)
	exponent := float32(power)

	square := x * x
	sum := fma(polynomial(logTerms[:], x)*x, square, exponent*ln2Parts[1])
	sum = fma(square, -0.5, sum)
	return fma(exponent, ln2Parts[0], x+sum)
}

// sincos returns the sine and the cosine of an angle from 0 to 2π.
func sincos(angle float32) (sin, cos float32) {
	// x is the distance from the nearest quarter turn.
	eighths := (int(angle*(4/math.Pi)) + 1) &^ 1
	x := angle
	for _, part := range quarterPiParts {
		x = fma(-float32(eighths), part, x)
	}

	square := x * x
	sin = fma(polynomial(sinTerms[:], square)*square, x, x)
	cos = fma(polynomial(cosTerms[:], square)*square, square, -0.5*square) + 1
	if eighths&2 != 0 {
		sin, cos = cos, -sin
	}
	if eighths&4 != 0 {
		sin, cos = -sin, -cos
	}
	return sin, cos
}
