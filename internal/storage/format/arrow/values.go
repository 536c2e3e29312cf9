package arrow

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"math"
	"math/big"
	"slices"
	"strings"

	"github.com/apache/arrow/go/v15/arrow"
	arrays "github.com/apache/arrow/go/v15/arrow/array"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/encoding/float16"
	"github.com/shardfeed/shardfeed/internal/encoding/stablejson"
	"github.com/shardfeed/shardfeed/internal/platform/memory"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
)

// readValues fills c with the values of a, which must not be a list array. null marks the null rows. The result may
// share memory with a.
func readValues(c format.Column, a arrow.Array, null []bool) (format.Column, error) {
	c.Null = null
	switch a := a.(type) {
	case *arrays.Null:
		return c, nil
	case arrays.ExtensionArray:
		return readValues(c, a.Storage(), null)
	case *arrays.Dictionary:
		return readDictionary(c, a.Dictionary(), a.GetValueIndex)
	case *arrays.RunEndEncoded:
		return readDictionary(c, a.Values(), a.GetPhysicalIndex)
	case *arrays.StringView:
		return readStrings(c, func(i int) string { return a.Value(i) })
	case *arrays.BinaryView:
		return readStrings(c, func(i int) string { return string(a.Value(i)) })
	case *arrays.Boolean:
		c.Data = make([]byte, c.Rows)
		for i := range c.Data {
			if a.Value(i) {
				c.Data[i] = 1
			}
		}
	case *arrays.Decimal128:
		c = readDecimals(c, func(i int) *big.Int { return a.Value(i).BigInt() }, a.DataType().(*arrow.Decimal128Type).Scale)
	case *arrays.Decimal256:
		c = readDecimals(c, func(i int) *big.Int { return a.Value(i).BigInt() }, a.DataType().(*arrow.Decimal256Type).Scale)
	case *arrays.LargeBinary, *arrays.LargeString:
		offsets := arrow.GetOffsets[int64](a.Data().(*arrays.Data), 1)
		return readBytes(c, a.(arrays.BinaryLike).ValueBytes(), func(i int) int64 { return offsets[i] - offsets[0] })
	case arrays.BinaryLike:
		offsets := arrow.GetOffsets[int32](a.Data().(*arrays.Data), 1)
		return readBytes(c, a.ValueBytes(), func(i int) int64 { return int64(offsets[i] - offsets[0]) })
	case *arrays.FixedSizeBinary:
		width := a.DataType().(*arrow.FixedSizeBinaryType).ByteWidth
		return readBytes(c, fixedWidthBytes(a, width), func(i int) int64 { return int64(i * width) })
	default:
		// INT96's unit varies by block, and shard files store times as plain integers
		c.Data, c.Unit = fixedWidthBytes(a, c.Type.Size()), cmp.Or(unitOf(a.DataType()), c.Unit)
	}
	if null != nil {
		c.Data = zeroNulls(c.Data, null, c.Type.Size())
	}
	return c, nil
}

// zeroNulls returns data, a sequence of size-byte values, with the values marked in null set to zero. If anything
// must change, it modifies a copy.
func zeroNulls(data []byte, null []bool, size int) []byte {
	dirty := true
	switch size {
	case 1:
		dirty = hasNonzeroNull(data, null)
	case 2:
		dirty = hasNonzeroNull(arrow.GetData[uint16](data), null)
	case 4:
		dirty = hasNonzeroNull(arrow.GetData[uint32](data), null)
	case 8:
		dirty = hasNonzeroNull(arrow.GetData[uint64](data), null)
	}
	if !dirty {
		return data
	}
	data = bytes.Clone(data)
	for i, isNull := range null {
		if isNull {
			clear(data[i*size : (i+1)*size])
		}
	}
	return data
}

// hasNonzeroNull reports whether any value marked in null is nonzero. The loop avoids branches, because nulls are
// hard to predict.
func hasNonzeroNull[T uint8 | uint16 | uint32 | uint64](data []T, null []bool) bool {
	all := T(0)
	for i, isNull := range null {
		v := data[i]
		if !isNull {
			v = 0
		}
		all |= v
	}
	return all != 0
}

// fixedWidthBytes returns the raw bytes of an array whose elements are width bytes each.
func fixedWidthBytes(a arrow.Array, width int) []byte {
	d := a.Data()
	if d.Len() == 0 {
		return nil
	}
	return d.Buffers()[1].Bytes()[d.Offset()*width : (d.Offset()+d.Len())*width]
}

// readBytes fills the variable-length column c from data, in which row i starts at offset(i). Null rows become empty.
func readBytes(c format.Column, data []byte, offset func(i int) int64) (format.Column, error) {
	if len(data) > format.MaxBlockBytes {
		return c, fmt.Errorf("column %q is too large to read: the rows that are read together take %d bytes, but the limit is %d",
			c.Name, len(data), format.MaxBlockBytes)
	}
	c.Offsets = make([]int32, c.Rows+1)
	if !hasBytesInNulls(c.Null, offset) {
		for i := range c.Offsets {
			c.Offsets[i] = int32(offset(i))
		}
		if !slices.IsSorted(c.Offsets) {
			return c, fmt.Errorf("the Arrow data is corrupt: the row offsets of column %q are not in ascending order", c.Name)
		}
		c.Data = data
		return c, nil
	}
	c.Data = slices.Grow(c.Data, len(data))
	for i := range c.Rows {
		if !c.Null[i] {
			c.Data = append(c.Data, data[offset(i):offset(i+1)]...)
		}
		c.Offsets[i+1] = int32(len(c.Data))
	}
	return c, nil
}

// hasBytesInNulls reports whether any null row has a nonzero length, which Arrow allows. offset(i) is the start of
// row i.
func hasBytesInNulls(null []bool, offset func(i int) int64) bool {
	for i, is := range null {
		if is && offset(i) != offset(i+1) {
			return true
		}
	}
	return false
}

// readStrings fills the variable-length column c by copying text(i) for each non-null row i.
func readStrings(c format.Column, text func(i int) string) (format.Column, error) {
	c.Offsets = make([]int32, c.Rows+1)
	for i := range c.Rows {
		if c.Null == nil || !c.Null[i] {
			row := text(i)
			data, err := memory.Grow(c.Data, len(row))
			if err != nil {
				return c, err
			}
			c.Data = append(data, row...)
		}
		c.Offsets[i+1] = int32(len(c.Data))
		if len(c.Data) > format.MaxBlockBytes {
			return c, fmt.Errorf("column %q is too large to read: "+
				"the rows that are read together exceed the size limit of %d bytes", c.Name, format.MaxBlockBytes)
		}
	}
	return c, nil
}

// readDictionary fills c from a dictionary-encoded or run-end-encoded array. Row i gets element index(i) of
// dictionary.
func readDictionary(c format.Column, dictionary arrow.Array, index func(i int) int) (format.Column, error) {
	template := c
	template.Rows = dictionary.Len()
	entries, err := readValues(template, dictionary, addNulls(nil, dictionary))
	if err != nil {
		return c, err
	}
	c.Type = entries.Type
	c.Unit = entries.Unit
	c.Note = entries.Note
	if c.Ragged() {
		c.Offsets = make([]int32, 1, c.Rows+1)
	}
	for i := range c.Rows {
		missing := c.Null != nil && c.Null[i]
		entry := 0
		if !missing {
			if entry = index(i); entry < 0 || entry >= entries.Rows {
				return c, invalidIndexError(c.Name, i, entry, entries.Rows)
			}
			if missing = entries.Null != nil && entries.Null[entry]; missing {
				if c.Null == nil {
					c.Null = make([]bool, c.Rows)
				}
				c.Null[i] = true
			}
		}
		switch {
		case !c.Ragged() && missing:
			c.Data = append(c.Data, make([]byte, c.Type.Size())...)
		case !missing:
			if c.Data, err = memory.Append(c.Data, entries.Row(entry).Data...); err != nil {
				return c, err
			}
		}
		if len(c.Data) > format.MaxBlockBytes {
			return c, fmt.Errorf("column %q is too large to read: "+
				"the rows that are read together exceed the size limit of %d bytes", c.Name, format.MaxBlockBytes)
		}
		if c.Ragged() {
			c.Offsets = append(c.Offsets, int32(len(c.Data)))
		}
	}
	return c, nil
}

// readAsJSON fills c with the elements of a, encoded as JSON. null marks the null rows. If numericDurations is set,
// durations are written as numbers. The result uses the memory of buf.
func readAsJSON(c format.Column, a arrow.Array, null []bool, numericDurations bool, buf *bytes.Buffer) (format.Column, error) {
	c.Type = batch.Uint8
	c.Kind = ipcfile.JSON
	c.Shape = format.Ragged
	c.Null, c.Offsets = null, make([]int32, 1, c.Rows+1)
	buf.Reset()
	for i := range c.Rows {
		if null == nil || !null[i] {
			begin := buf.Len()
			if err := writeJSON(buf, a, i, numericDurations); err != nil {
				return c, &format.RowError{Row: i, Err: fmt.Errorf("column %q: %w", c.Name, err)}
			}
			if string(buf.Bytes()[begin:]) == "null" { // a null inside a union
				buf.Truncate(begin)
				if c.Null == nil {
					c.Null = make([]bool, c.Rows)
				}
				c.Null[i] = true
			}
		}
		c.Offsets = append(c.Offsets, int32(buf.Len()))
	}
	c.Data = buf.Bytes()
	return c, nil
}

// writeJSON writes element i of a as JSON. Maps become lists of key-value pairs, times become strings, and bytes
// become base64. Durations become numbers if numericDurations is set, and strings otherwise.
func writeJSON(to *bytes.Buffer, a arrow.Array, i int, numericDurations bool) error {
	if to.Len() > format.MaxBlockBytes/16 { // a malicious file can encode lists of a billion nulls
		return fmt.Errorf("the Arrow values are too large to read as JSON: "+
			"the rows that are read together exceed the size limit of %d bytes", format.MaxBlockBytes/16)
	}
	switch a := a.(type) {
	case arrays.ExtensionArray:
		return writeJSON(to, a.Storage(), i, numericDurations)
	case *arrays.Dictionary:
		if a.IsValid(i) {
			return writeJSON(to, a.Dictionary(), a.GetValueIndex(i), numericDurations)
		}
	case *arrays.RunEndEncoded:
		return writeJSON(to, a.Values(), a.GetPhysicalIndex(i), numericDurations)
	case *arrays.SparseUnion:
		return writeJSON(to, a.Field(a.ChildID(i)), i, numericDurations)
	case *arrays.DenseUnion:
		return writeJSON(to, a.Field(a.ChildID(i)), int(a.ValueOffset(i)), numericDurations)
	case *arrays.Struct:
		if a.IsNull(i) {
			break
		}
		to.WriteByte('{')
		for k := range a.NumField() {
			if k > 0 {
				to.WriteByte(',')
			}
			if err := writeText(to, a.DataType().(*arrow.StructType).Field(k).Name); err != nil {
				return err
			}
			to.WriteByte(':')
			if err := writeJSON(to, a.Field(k), i, numericDurations); err != nil {
				return err
			}
		}
		to.WriteByte('}')
		return nil
	case arrays.ListLike:
		if a.IsNull(i) {
			break
		}
		begin, end := a.ValueOffsets(i)
		if n := a.ListValues().Len(); begin < 0 || end > int64(n) { // a null array does no bounds checking
			return fmt.Errorf("the Arrow data is corrupt: "+
				"list offsets %d to %d are out of range for %d items", begin, end, n)
		}
		to.WriteByte('[')
		for k := begin; k < end; k++ {
			if k > begin {
				to.WriteByte(',')
			}
			if err := writeJSON(to, a.ListValues(), int(k), numericDurations); err != nil {
				return err
			}
		}
		to.WriteByte(']')
		return nil
	case *arrays.String:
		if a.IsValid(i) {
			return writeText(to, a.Value(i))
		}
	case *arrays.Duration:
		if numericDurations && a.IsValid(i) {
			return writeValue(to, int64(a.Value(i)))
		}
		return writeValue(to, a.GetOneForMarshal(i))
	case *arrays.Float16:
		if a.IsValid(i) {
			return writeValue(to, float16.Float32(a.Value(i).Uint16()))
		}
	case *arrays.Decimal128:
		if a.IsValid(i) {
			digits, scale := a.Value(i).BigInt(), a.DataType().(*arrow.Decimal128Type).Scale
			if f, exact := decimalToFloat(digits, scale); exact {
				return writeValue(to, f)
			}
			return writeValue(to, json.Number(strings.TrimSuffix(fmt.Sprintf("%ve%d", digits, -scale), "e0")))
		}
	default:
		return writeValue(to, a.GetOneForMarshal(i))
	}
	return writeValue(to, nil)
}

// writeValue writes v as JSON. Non-finite floats are written as NaN, Infinity or -Infinity.
func writeValue(to *bytes.Buffer, v any) error {
	if f, ok := v.(float32); ok {
		v = float64(f)
	}
	if f, ok := v.(float64); ok && (math.IsNaN(f) || math.IsInf(f, 0)) {
		to.WriteString(strings.Replace(strings.TrimPrefix(fmt.Sprint(f), "+"), "Inf", "Infinity", 1)) // as Python's json does
		return nil
	}
	if v == nil { // a fast path, because a few bytes of input can encode millions of nulls
		to.WriteString("null")
		return nil
	}
	if b, ok := v.([]byte); ok && len(b) == 0 {
		v = ""
	}
	text, err := stablejson.Append(to.AvailableBuffer(), v)
	to.Write(text)
	return err
}
