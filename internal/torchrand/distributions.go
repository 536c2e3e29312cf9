package torchrand

import "math"

// IntN returns a number from 0 up to but not including n, as torch.randint(n) does.
func (m *MT19937) IntN(n int) int {
	if n >= 1<<28 {
		return int(m.Uint64() % uint64(n))
	}
	return int(m.Uint32() % uint32(n))
}

// Float32 returns a number from 0 up to but not including 1, as torch.rand does.
func (m *MT19937) Float32() float32 { return Fraction(m.Uint32()) }

// Fraction returns the result of Float32 if the generator's next word is this one.
func Fraction(word uint32) float32 { return float32(float32(word&(1<<24-1)) / (1 << 24)) }

// Uniform returns a number from low up to but not including high, as Tensor.uniform_ does.
func (m *MT19937) Uniform(low, high float32) float32 { return Between(low, high, m.Float32()) }

// Between returns the result of Uniform if the generator's next Float32 is x.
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

// fma returns x*y+z with one rounding. PyTorch's kernels use this instruction on processors
// with AVX2, and on arm64.
func fma(x, y, z float32) float32 {
	product := float64(float64(x) * float64(y)) // exact
	sum := product + float64(z)
	// Rounding to float64 and then to float32 can differ from rounding once. It doesn't if an
	// inexact sum is first moved to the neighbor whose last bit is 1.
	part := sum - product
	lost := (product - (sum - part)) + (float64(z) - part)
	if lost != 0 && math.Float64bits(sum)&1 == 0 {
		sum = math.Nextafter(sum, math.Copysign(math.Inf(1), lost))
	}
	return float32(sum)
}
