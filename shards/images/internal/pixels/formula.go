//go:build amd64 || arm64

package pixels

// floatFormula makes a byte b the value (b*high + b*low - mean) / std.
type floatFormula struct{ high, low, mean, std float32 }

// formulaFor returns the formula with which vector instructions compute floatOf, for at most one norm.
func formulaFor(channel int, multiply bool, norms []Norm) floatFormula {
	// For every byte, the sum of the products with these two parts of 1/255 rounds like the quotient.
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
