//go:build amd64 || arm64

package pixels

// floatFormula contains the constants with which the SIMD code converts a byte b to a normalized float: (b*high +
// b*low - mean) / std. high and low sum to 1/255.
type floatFormula struct{ high, low, mean, std float32 }

// newFloatFormula returns the constants with which the SIMD code reproduces normalizeByte for the given channel.
// norms must have at most one element.
func newFloatFormula(channel int, multiply bool, norms []Norm) floatFormula {
	// With 1/255 split this way, b*high + b*low rounds to the same float32 as b/255 for every byte b.
	const high = 0x1.01p-8
	f := floatFormula{high: high, low: 1.0/255 - high, std: 1}
	if multiply {
		f.high, f.low = 1.0/255, 0
	}
	if len(norms) == 1 {
		f.mean, f.std = norms[0].Mean[channel], norms[0].Std[channel]
	}
	return f
}
