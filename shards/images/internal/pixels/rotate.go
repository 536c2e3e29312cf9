package pixels

import (
	"math"
	"strconv"
)

// Rotate turns an image counterclockwise around its center, as Pillow's Image.rotate does. The
// size stays the same.
func Rotate(dst, src *Image, degrees float64, f Filter, fill Color) {
	degrees = math.Mod(degrees, 360)
	if degrees < 0 {
		degrees += 360
	}
	if degrees == 0 || degrees == 180 || (degrees == 90 || degrees == 270) && src.Width == src.Height {
		f = Nearest // each pixel lands on another
	}
	sin, cos := sincos(-degrees * (math.Pi / 180))
	sin = roundDecimals(sin)
	cos = roundDecimals(cos)
	x, y := float64(src.Width)/2, float64(src.Height)/2
	left := float64(cos*-x) + float64(sin*-y) + float64(x)
	top := float64(sin*x) + float64(cos*-y) + float64(y)
	Affine(dst, src, [6]float64{cos, sin, left, -sin, cos, top}, f, fill)
}

// roundDecimals is Python's round(v, 15).
func roundDecimals(v float64) float64 {
	var buffer [24]byte
	v, _ = strconv.ParseFloat(string(strconv.AppendFloat(buffer[:0], v, 'f', 15, 64)), 64) // it is a number
	return v
}

// sincos returns the correctly rounded sine and cosine of an angle from -2π to 2π. Python's are
// nearly always the same, but those of package math often differ in the last bit.
func sincos(x float64) (sin, cos float64) {
	var sums [2]doubleDouble // of the even and the odd terms of the Taylor series
	term := doubleDouble{1, 0}
	for n := range 56 {
		sums[n%2] = sums[n%2].plus(term)
		term = term.times(x).over(float64((n + 1) * (1 - n%2*2)))
	}
	return sums[1].high, sums[0].high
}

// A doubleDouble is the sum of two numbers, which doubles the precision of float64.
type doubleDouble struct{ high, low float64 }

// exactSum returns a+b without rounding.
func exactSum(a, b float64) doubleDouble {
	sum := a + b
	share := sum - a
	return doubleDouble{sum, (a - (sum - share)) + (b - share)}
}

func (a doubleDouble) plus(b doubleDouble) doubleDouble {
	sum := exactSum(a.high, b.high)
	return exactSum(sum.high, sum.low+a.low+b.low)
}

func (a doubleDouble) times(b float64) doubleDouble {
	product := float64(a.high * b)
	return exactSum(product, math.FMA(a.high, b, -product)+float64(a.low*b))
}

func (a doubleDouble) over(b float64) doubleDouble {
	quotient := a.high / b
	return exactSum(quotient, (math.FMA(-quotient, b, a.high)+a.low)/b)
}
