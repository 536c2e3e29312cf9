// Package float16 converts half-precision floating-point numbers. Arrow's conversion is wrong for subnormal numbers.
package float16

import "math"

// Float32 converts the bits of a float16 (1 sign bit, 5 exponent bits and 10 fraction bits) to a float32. The
// conversion is exact.
func Float32(half uint16) float32 {
	b := uint32(half&0x7fff) << 13
	if half&0x7c00 == 0x7c00 { // an infinity or NaN
		b |= 0x7f800000
	} else {
		b = math.Float32bits(math.Float32frombits(b) * 0x1p112) // adjust the exponent's bias from 15 to 127
	}
	return math.Float32frombits(b | uint32(half&0x8000)<<16)
}

// FromFloat32Bits rounds a float32 to the nearest float16. Both the argument and the result are IEEE 754 bit patterns.
// NaN becomes an infinity.
func FromFloat32Bits(bits uint32) uint16 {
	const infinity = 0x7c00
	sign, abs := uint16(bits>>16&0x8000), bits&^(1<<31)
	if v := math.Float32frombits(abs); v < 0x1p-14 { // subnormal
		return sign | uint16(math.RoundToEven(float64(v)*0x1p24))
	}
	return sign | uint16(min((abs+0xfff+abs>>13&1)>>13-(127-15)<<10, infinity))
}
