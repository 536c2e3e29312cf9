package torchrand

import "math"

// normalBlock is the number of values that PyTorch's Box-Muller transform computes together.
const normalBlock = 16

// Normal fills dst with standard normal values, as Tensor.normal_ does for float32.
//
// If dst has an odd length below 16, PyTorch's generator keeps a value for a later call. Normal
// discards that value, and returns false.
func (m *MT19937) Normal(dst []float32) (sameState bool) {
	if len(dst) < normalBlock {
		m.fewNormals(dst)
		return len(dst)%2 == 0
	}
	m.fractions(dst)
	boxMuller(dst)
	if len(dst)%normalBlock != 0 {
		last := dst[len(dst)-normalBlock:]
		m.fractions(last)
		boxMuller(last)
	}
	return true
}

// fewNormals computes pairs of values in float64.
func (m *MT19937) fewNormals(dst []float32) {
	for i := 0; i < len(dst); i += 2 {
		sin, cos := math.Sincos(2 * math.Pi * m.Float64())
		radius := math.Sqrt(-2 * math.Log1p(-m.Float64()))
		copy(dst[i:], []float32{float32(radius * cos), float32(radius * sin)})
	}
}

// fractions fills dst with the results of Float32.
func (m *MT19937) fractions(dst []float32) {
	for len(dst) > 0 {
		drawn := m.take(len(dst))
		for i, word := range drawn {
			dst[i] = fraction(word)
		}
		dst = dst[len(drawn):]
	}
}

// boxMuller turns whole blocks of uniform values into normal ones.
func boxMuller(v []float32) {
	for ; len(v) >= normalBlock; v = v[normalBlock:] {
		for i := range normalBlock / 2 {
			radius := math.Sqrt(-2 * math.Log(float64(1-v[i])))
			sin, cos := math.Sincos(float64(2 * math.Pi * v[i+8]))
			v[i] = float32(radius * cos)
			v[i+8] = float32(radius * sin)
		}
	}
}
