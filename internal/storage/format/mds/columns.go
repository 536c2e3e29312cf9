package mds

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// column describes one column of an MDS shard.
type column struct {
	name, encoding string
	size           int // the size of each value in bytes, or 0 if it varies
	isImage        bool
	batch.Field    // the element type and shape, if the encoding specifies them
}

// parse sets c's encoding, type and shape from an MDS encoding string, such as ndarray:uint8:28,28.
func (c *column) parse(text string) error {
	if c.size < 0 {
		return errSize
	}
	parts := strings.Split(text, ":")
	c.encoding = parts[0]
	typ := parts[0]
	switch c.encoding {
	case "int":
		typ = "int64"
	case "ndarray":
		if len(parts) == 1 {
			return nil
		}
		typ = parts[1]
		for d := range strings.SplitSeq(strings.Join(parts[2:], ""), ",") {
			if n, err := strconv.Atoi(d); err == nil {
				c.Shape = append(c.Shape, n)
			}
		}
	}
	isUnsupportedType := typ == "bfloat16" || c.Type.UnmarshalText([]byte(typ)) != nil // this also sets c.Type
	if isUnsupportedType && c.encoding == "ndarray" {
		c.encoding = text // unsupported element type; the values are read as raw bytes
	}
	return nil
}

// isOpaque reports whether the values are returned as raw bytes, because they are pickles or have an unknown
// encoding.
func (c column) isOpaque() bool { return c.Type == 0 && !slices.Contains(encodings, c.encoding) }

// encodings lists the supported MDS encodings, other than the numeric types.
var encodings = strings.Fields("bytes str json ndarray str_int str_float str_decimal jpeg png pil jpeg_array jpegarray list[jpeg] list[png] list[pil]")

// hasDynamicType reports whether the column's type depends on its values, and not only on its encoding.
func (c column) hasDynamicType() bool {
	return c.encoding == "json" || c.encoding == "pil" || c.encoding == "ndarray" && c.size == 0
}

// decode converts one stored value of the column to a value for format.Rows.Set. It does not handle the json
// encoding.
func (c column) decode(notes note.Sink, data []byte) (any, error) {
	switch c.encoding {
	case "bytes", "jpeg", "png":
		if c.isImage || c.encoding != "bytes" {
			return format.Image(data), nil
		}
		return data, nil
	case "str":
		if !utf8.Valid(data) {
			return nil, errors.New("the text is not valid UTF-8")
		}
		return format.Text(data), nil
	case "str_int":
		n, err := strconv.ParseInt(string(data), 10, 64)
		if err != nil {
			return nil, fmt.Errorf("cannot parse %.40q as a 64-bit integer; write the column with the str encoding", data)
		}
		return n, nil
	case "str_float", "str_decimal":
		x, err := strconv.ParseFloat(string(data), 64)
		if err == nil && c.encoding == "str_decimal" && significantDigits(string(data)) != significantDigits(strconv.FormatFloat(x, 'E', -1, 64)) {
			notes.Warnf("column %q: decimals are rounded to float64; "+
				"write the column with the str encoding to keep all digits", c.name)
		}
		return x, err
	case "pil":
		if c.isImage {
			return pilToPNG(data)
		}
		pixels, _, err := decodePIL(data)
		return pixels, err
	case "jpeg_array", "jpegarray":
		return decodeImageList(data, false)
	case "list[jpeg]", "list[png]", "list[pil]":
		return decodeImageList(data[min(4, len(data)):], c.encoding == "list[pil]") // the first bytes are reserved
	}
	if c.isOpaque() {
		return data, nil
	}
	return c.decodeArray(data)
}

// significantDigits returns the significant digits of a decimal number, without its sign, point or exponent.
func significantDigits(number string) string {
	number, _, _ = strings.Cut(number, "E")
	return strings.Trim(strings.ReplaceAll(number, ".", ""), "+-0InfityNa")
}

// decodeArray decodes an ndarray or a scalar as a single-row column. If the column's encoding does not specify the
// element type or the shape, they are read from a header at the start of data.
func (c column) decodeArray(data []byte) (a batch.Column, err error) {
	a.Field, a.Rows = c.Field, 1
	if a.Type == 0 && len(data) > 0 {
		a.Type, data = arrayTypes[data[0]], data[1:]
	}
	if c.encoding == "ndarray" && a.Shape == nil && len(data) > 0 {
		dims, size := int(data[0]>>2), 1<<(data[0]&3)
		data = data[1:]
		if len(data) < dims*size {
			return a, errSize
		}
		for range dims {
			var d [8]byte
			copy(d[:], data[:size])
			a.Shape, data = append(a.Shape, int(binary.LittleEndian.Uint64(d[:]))), data[size:]
		}
	}
	return format.FromLittleEndian(a, data)
}

var arrayTypes = map[byte]batch.Type{
	8: batch.Uint8, 9: batch.Int8, 16: batch.Uint16, 17: batch.Int16, 18: batch.Float16, 32: batch.Uint32, 33: batch.Int32, 34: batch.Float32,
	64: batch.Uint64, 65: batch.Int64, 66: batch.Float64,
}
