package csvscan

import (
	"math"
	"math/big"
	"math/bits"
)

// maxPower is the largest exponent that Scale accepts. It covers all of float32.
const maxPower = 64

// power approximates a power of ten as mantissa × 2^(exponent-64), with the mantissa rounded down.
type power struct {
	mantissa uint64
	exponent int
}

var powers = func() (all [2*maxPower + 1]power) {
	one, exact := big.NewFloat(1), big.NewFloat(1).SetPrec(4*maxPower)
	quotient := func(a, b *big.Float) (p power) {
		f := new(big.Float).SetPrec(64).SetMode(big.ToZero).Quo(a, b)
		p.exponent = f.MantExp(f)
		p.mantissa, _ = f.SetMantExp(f, 64).Uint64()
		return p
	}
	for i := range maxPower + 1 {
		all[maxPower+i], all[maxPower-i] = quotient(exact, one), quotient(one, exact)
		exact.Mul(exact, big.NewFloat(10))
	}
	return all
}()

// Scale returns the float64 nearest to n × 10^exponent. It returns false for large exponents, and for about 1 in 500
// numbers, which lie almost halfway between two floats.
func Scale(n uint64, exponent int) (float64, bool) {
	i := uint(exponent + maxPower)
	if n == 0 || i >= uint(len(powers)) {
		return 0, n == 0
	}
	zeros := bits.LeadingZeros64(n)
	// The exact product lies in [high, high+2). It has 63 or 64 bits, of which the top 53 are kept.
	high, _ := bits.Mul64(n<<(zeros&63), powers[i].mantissa)
	dropped := 10 + high>>63
	half := uint64(1) << ((dropped - 1) % 64)
	rounded := (high>>((dropped-1)%64) + 1) >> 1
	biased := uint64(powers[i].exponent-zeros+52+1023) + dropped
	// The top bit of rounded adds 1 to the exponent field.
	return math.Float64frombits((biased-1)<<52 + rounded), (high+1-half)&(2*half-1) > 1
}
