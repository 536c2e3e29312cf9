package value

import (
	"encoding/binary"
	"math"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/encoding/float16"
)

// SizeOf returns the size in bytes of one element of type t, which may be Bool.
func SizeOf(t batch.Type) int { return max(1, t.Size()) }

// IsFloat reports whether t is a floating-point type.
func IsFloat(t batch.Type) bool { return t >= batch.Float16 }

// IsSigned reports whether t is a signed integer type.
func IsSigned(t batch.Type) bool { return batch.Int8 <= t && t <= batch.Int64 }

// Bits returns the bit pattern of the first number in data, which need not be aligned. Signed integers are
// sign-extended to 64 bits.
func Bits(t batch.Type, data []byte) (bits uint64) {
	size := SizeOf(t)
	switch order := binary.NativeEndian; size {
	case 1:
		bits = uint64(data[0])
	case 2:
		bits = uint64(order.Uint16(data))
	case 4:
		bits = uint64(order.Uint32(data))
	default:
		return order.Uint64(data)
	}
	if unused := 64 - 8*size; IsSigned(t) {
		return uint64(int64(bits<<unused) >> unused)
	}
	return bits
}

// Float64 returns the first number in data, rounded to the nearest float64.
func Float64(t batch.Type, data []byte) float64 {
	bits := Bits(t, data)
	switch {
	case t == batch.Float16:
		return float64(float16.Float32(uint16(bits)))
	case t == batch.Float32:
		return float64(math.Float32frombits(uint32(bits)))
	case t == batch.Float64:
		return math.Float64frombits(bits)
	case IsSigned(t):
		return float64(int64(bits))
	}
	return float64(bits)
}

// CanRepresent reports whether type t can represent v exactly.
func CanRepresent(t batch.Type, v float64) bool {
	data := EncodeNumber(t, v)
	return data != nil && (math.IsNaN(v) || Float64(t, data) == v)
}

// AppendAs converts the numbers in data from srcType to dstType, and appends them to dst. dstType must be able to
// represent them.
func AppendAs(dst []byte, dstType, srcType batch.Type, data []byte) []byte {
	if dstType == srcType {
		return append(dst, data...)
	}
	order := binary.NativeEndian
	for size := SizeOf(srcType); len(data) >= size; data = data[size:] {
		switch {
		case dstType == batch.Float64:
			dst = order.AppendUint64(dst, math.Float64bits(Float64(srcType, data)))
		case dstType == batch.Int64 || dstType == batch.Uint64:
			dst = order.AppendUint64(dst, Bits(srcType, data))
		case SizeOf(dstType) == 1:
			dst = append(dst, byte(Bits(srcType, data)))
		default:
			dst = append(dst, EncodeNumber(dstType, Float64(srcType, data))...)
		}
	}
	return dst
}
