package value

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"math"
	"strconv"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/encoding/float16"
)

// AppendJSON appends the JSON text of v, a value built from batch columns. Bytes are encoded as base64. Like Python,
// it writes NaN and Infinity, and distinguishes 1.0 from 1.
func AppendJSON(to, v []byte) ([]byte, error) {
	tag, body, _, err := Next(v)
	if err != nil {
		return nil, err
	}
	switch tag {
	case Null:
		return append(to, "null"...), nil
	case JSON:
		return append(to, body...), nil
	case Integer:
		return append(to, body[headerSize:]...), nil
	case Number:
		return appendNumber(to, batch.Type(body[0]), body[1:]), nil
	case Text:
		return appendText(to, body), nil
	case Named:
		return AppendJSON(to, body)
	case Bytes:
		to = base64.StdEncoding.AppendEncode(append(to, '"'), body)
		return append(to, '"'), nil
	case Struct:
		parts, err := splitAll(body)
		if err != nil {
			return nil, err
		}
		return appendContainer(to, parts, "{:,}")
	}
	items, err := listItems(v)
	if err != nil {
		return nil, err
	}
	return appendContainer(to, items, "[,,]")
}

// appendContainer appends elements to dst as a JSON object or array. punctuation is "{:,}" or "[,,]": the opening
// bracket, two separators that are used alternately, and the closing bracket.
func appendContainer(dst []byte, elements [][]byte, punctuation string) (_ []byte, err error) {
	dst = append(dst, punctuation[0])
	for i, element := range elements {
		if i > 0 {
			dst = append(dst, punctuation[2-i%2])
		}
		if dst, err = AppendJSON(dst, element); err != nil {
			return nil, err
		}
	}
	return append(dst, punctuation[3]), nil
}

func appendText(to, text []byte) []byte {
	to = append(to, '"')
	for _, c := range text {
		switch {
		case c == '"' || c == '\\':
			to = append(to, '\\', c)
		case c < ' ':
			to = fmt.Appendf(to, `\u%04x`, c)
		default:
			to = append(to, c)
		}
	}
	return append(to, '"')
}

func appendNumber(to []byte, t batch.Type, data []byte) []byte {
	number := batch.Column{Field: batch.Field{Type: t}, Rows: 1, Data: bytes.Clone(data)} // the copy is aligned in memory
	switch {
	case t == Bool:
		return strconv.AppendBool(to, data[0] != 0)
	case t == batch.Uint64:
		return strconv.AppendUint(to, binary.NativeEndian.Uint64(data), 10)
	case t < batch.Uint64:
		return strconv.AppendInt(to, batch.Append([]int64(nil), number)[0], 10)
	}
	f := firstFloat(number)
	switch {
	case math.IsInf(f, 1):
		return append(to, "Infinity"...)
	case math.IsInf(f, -1):
		return append(to, "-Infinity"...)
	}
	start := len(to)
	to = strconv.AppendFloat(to, f, 'g', -1, 64)
	if !bytes.ContainsAny(to[start:], ".eN") {
		to = append(to, ".0"...)
	}
	return to
}

// firstFloat returns the first element of the floating-point column c as a float64.
func firstFloat(c batch.Column) float64 {
	switch c.Type {
	case batch.Float16:
		return float64(float16.Float32(binary.NativeEndian.Uint16(c.Data)))
	case batch.BFloat16:
		return float64(math.Float32frombits(uint32(binary.NativeEndian.Uint16(c.Data)) << 16))
	}
	return batch.Append([]float64(nil), c)[0]
}
