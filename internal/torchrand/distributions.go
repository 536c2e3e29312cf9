package torchrand

import "math"

// IntN returns a random integer in [0, n), as torch.randint(n) does.
func (m *MT19937) IntN(n int) int {
	if n >= 1<<28 {
		return int(m.Uint64() % uint64(n))
	}
	return int(m.Uint32() % uint32(n))
}

// Float32 returns a random number in [0, 1), as torch.rand does.
func (m *MT19937) Float32() float32 { return Fraction(m.Uint32()) }

// Fraction converts a raw 32-bit generator output to a number in [0, 1), exactly as Float32 does.
func Fraction(word uint32) float32 { return float32(float32(word&(1<<24-1)) / (1 << 24)) }

// Uniform returns a random number in [low, high), as Tensor.uniform_ does.
func (m *MT19937) Uniform(low, high float32) float32 { return Between(low, high, m.Float32()) }

// Between maps x from [0, 1) to [low, high), exactly as Uniform does.
func Between(low, high, x float32) float32 {
	value := fma(x, high-low, low)
	if value == high {
		return low
	}
	return value
}

// Linspace returns torch.linspace(start, end, n)[i]. n must be at least 2.
func Linspace(start, end float32, n, i int) float32 {
	step := (end - start) / float32(n-1)
	if i < n/2 {
		return fma(step, float32(i), start)
	}
	return fma(-step, float32(n-1-i), end)
}

// fma returns x*y+z with a single rounding, like the fused multiply-add instruction that PyTorch's kernels use on
// AVX2 and arm64.
func fma(x, y, z float32) float32 {
	product := float64(float64(x) * float64(y)) // exact
	sum := product + float64(z)
	// Rounding to float64 and then to float32 can differ from rounding once. To prevent that, round an inexact sum to
	// odd: move it to the neighbor whose last bit is 1.
	part := sum - product
	roundingError := (product - (sum - part)) + (float64(z) - part)
	if roundingError != 0 && math.Float64bits(sum)&1 == 0 {
		sum = math.Nextafter(sum, math.Copysign(math.Inf(1), roundingError))
	}
	return float32(sum)
}
