package value

import (
	"encoding/binary"
	"math"

	"github.com/apache/arrow/go/v15/arrow/float16"

	"github.com/shardfeed/shardfeed/batch"
)

// EncodeNumber returns the native-endian bytes of v as type t. It returns nil if v is out of range, or if t is an
// integer type and v is not an integer.
func EncodeNumber(t batch.Type, v float64) []byte {
	order := binary.NativeEndian
	switch t {
	case batch.Float16:
		half := float16.New(float32(v))
		if math.IsInf(float64(half.Float32()), 0) && !math.IsInf(v, 0) {
			return nil
		}
		return order.AppendUint16(nil, half.Uint16())
	case batch.Float32:
		if math.IsInf(float64(float32(v)), 0) && !math.IsInf(v, 0) {
			return nil
		}
		return order.AppendUint32(nil, math.Float32bits(float32(v)))
	case batch.Float64:
		return order.AppendUint64(nil, math.Float64bits(v))
	}
	bits := 8 * t.Size()
	low, high := -math.Ldexp(1, bits-1), math.Ldexp(1, bits-1)
	if t >= batch.Uint8 {
		low, high = 0, math.Ldexp(1, bits)
	}
	if !(v >= low && v < high && v == math.Trunc(v)) {
		return nil
	}
	n := uint64(int64(v))
	if v >= 1<<63 {
		n = uint64(v)
	}
	switch bits {
	case 8:
		return []byte{byte(n)}
	case 16:
		return order.AppendUint16(nil, uint16(n))
	case 32:
		return order.AppendUint32(nil, uint32(n))
	}
	return order.AppendUint64(nil, n)
}
