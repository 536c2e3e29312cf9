package pixels

import (
	"math"
	"strconv"
)

// Rotate rotates src counterclockwise around its center, like Pillow's Image.rotate, and writes the result to dst.
// The image size is unchanged.
func Rotate(dst, src *Image, degrees float64, f Filter, fill Color) {
	degrees = math.Mod(degrees, 360)
	if degrees < 0 {
		degrees += 360
	}
	keepsAxes := degrees == 0 || degrees == 180
	swapsAxes := degrees == 90 || degrees == 270
	if keepsAxes || (swapsAxes && src.Width == src.Height) {
		f = Nearest // pixels map exactly onto pixels, so no interpolation is needed
	}
	sin, cos := sincos(-degrees * (math.Pi / 180))
	sin = roundDecimals(sin)
	cos = roundDecimals(cos)
	x, y := float64(src.Width)/2, float64(src.Height)/2
	left := float64(cos*-x) + float64(sin*-y) + float64(x)
	top := float64(sin*x) + float64(cos*-y) + float64(y)
	Affine(dst, src, [6]float64{cos, sin, left, -sin, cos, top}, f, fill)
}

// roundDecimals rounds v to 15 decimal places, like Python's round(v, 15).
func roundDecimals(v float64) float64 {
	var buffer [24]byte
	v, _ = strconv.ParseFloat(string(strconv.AppendFloat(buffer[:0], v, 'f', 15, 64)), 64) // a formatted float always parses
	return v
}

// sincos returns the correctly rounded sine and cosine of x, which must be between -2π and 2π. The results almost
// always match Python's, whereas Go's math package often differs in the last bit.
func sincos(x float64) (sin, cos float64) {
	var sums [2]doubleDouble // the sums of the even and the odd Taylor series terms
	term := doubleDouble{1, 0}
	for n := range 56 {
		sums[n%2] = sums[n%2].add(term)
		term = term.mul(x).div(float64((n + 1) * (1 - n%2*2)))
	}
	return sums[1].high, sums[0].high
}

// A doubleDouble represents a number as the unevaluated sum high + low, which has twice the precision of a float64.
type doubleDouble struct{ high, low float64 }

// exactSum returns a+b without rounding.
func exactSum(a, b float64) doubleDouble {
	sum := a + b
	share := sum - a
	return doubleDouble{sum, (a - (sum - share)) + (b - share)}
}

func (a doubleDouble) add(b doubleDouble) doubleDouble {
	sum := exactSum(a.high, b.high)
	return exactSum(sum.high, sum.low+a.low+b.low)
}

func (a doubleDouble) mul(b float64) doubleDouble {
	product := float64(a.high * b)
	return exactSum(product, math.FMA(a.high, b, -product)+float64(a.low*b))
}

func (a doubleDouble) div(b float64) doubleDouble {
	quotient := a.high / b
	return exactSum(quotient, (math.FMA(-quotient, b, a.high)+a.low)/b)
}
