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

func sincos(x float64) (sin, cos float64) { return math.Sincos(x) }
