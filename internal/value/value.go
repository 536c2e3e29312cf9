// Package value implements a binary encoding for the possibly nested value of one row in one column. An encoded value
// consists of a tag, a 4-byte length and a body. The cache stores encoded values, so its version must change whenever
// this encoding does.
//
// Batches contain only flat columns, whereas the individual rows that Python reads keep their dicts, lists, times and
// nulls. This encoding carries those values as plain bytes from a decoder to Python. The length lets a reader skip a
// value without parsing it. For example, {"id": 7} is encoded as follows, with the lengths in brackets:
//
//	Struct [21]  Text [2] "id"  Number [9] int64 7
//
// A [Buffer] writes values, and [Next] reads them. [Joined] rebuilds a nested value from the flattened columns of its
// fields.
//
// Numbers use the machine's byte order, so shard files do not store this encoding. They store tagged JSON (see
// tagged.go), and a [Meaning] for each column that needs one. A key is a top-level field of a row. Its exact column,
// if any, stores the values that its regular columns cannot represent exactly.
package value

import (
	"encoding/binary"
	"errors"
	"math"

	"github.com/shardfeed/shardfeed/batch"
)

// Tag identifies the type of an encoded value.
type Tag byte

// Tags whose body is raw bytes. The comments describe the body.
const (
	Null    Tag = '0' // the missing value's type, if known: a batch.Type, Text, Bytes or List; see also Absent
	Number  Tag = 'n' // a batch.Type and a number
	Numbers Tag = 'N' // a batch.Type and a list of numbers
	Text    Tag = 's'
	Bytes   Tag = 'b'
	Image   Tag = 'i' // an image file
	Photo   Tag = 'p' // an image file from a per-class directory, and therefore not a mask
	JSON    Tag = 'j'
	Bad     Tag = '!' // the reason why the value can't be read
)

// Tags whose body is a sequence of encoded values. The comments describe the body.
const (
	List      Tag = '['
	Fixed     Tag = '=' // one list, whose length is part of its type
	Struct    Tag = '{' // a Text and a value for each field
	Pair      Tag = '(' // a key and a value of a map
	Map       Tag = 'M' // a key and a value for each entry; keys may have any type
	Named     Tag = 'F' // an Image, and a Text with the name of its file
	Tensor    Tag = 'A' // the name of the element type, the data as Bytes, and the size of each dimension
	Decimal   Tag = 'D' // a Text
	Integer   Tag = 'I' // a Text with the digits of an integer that overflows int64
	Timestamp Tag = 'S' // a count, its unit in nanoseconds, and a time zone or ""
	Date      Tag = 'Y' // a count and its unit
	Time      Tag = 'T' // a count and its unit
	Duration  Tag = 'P' // a count and its unit
)

// Bool is the type of booleans, which take one byte each.
const Bool batch.Type = 0

// MaxDepth limits how deeply values are nested.
const MaxDepth = 1024

const headerSize = 5

// ErrMalformed is returned for bytes that are not a valid encoded value.
var ErrMalformed = errors.New("a value in a nested column is corrupt, either in the data file or in its cached copy; " +
	"clear the cache and try again")

// Next returns the tag and body of the first encoded value in values, and the remaining values.
func Next(values []byte) (tag Tag, body, rest []byte, err error) {
	if len(values) < headerSize {
		return 0, nil, nil, ErrMalformed
	}
	n, rest := binary.NativeEndian.Uint32(values[1:]), values[headerSize:]
	if uint64(n) > uint64(len(rest)) {
		return 0, nil, nil, ErrMalformed
	}
	return Tag(values[0]), rest[:n], rest[n:], nil
}

// Split returns the first encoded value in values, and the remaining values. If the first value is malformed, rest is
// empty.
func Split(values []byte) (first, rest []byte) {
	_, _, rest, _ = Next(values)
	return values[:len(values)-len(rest)], rest
}

// Buffer is a sequence of encoded values.
type Buffer []byte

// Begin appends the header of a value and returns the offset of its body. The caller appends the body, and then
// passes the offset to End.
func (b *Buffer) Begin(tag Tag) int {
	*b = append(*b, byte(tag), 0, 0, 0, 0)
	return len(*b)
}

// End completes the value whose body starts at begin, by writing its length.
func (b *Buffer) End(begin int) {
	binary.NativeEndian.PutUint32((*b)[begin-4:], uint32(len(*b)-begin))
}

// Add appends a value with the given tag and body.
func (b *Buffer) Add(tag Tag, body []byte) {
	begin := b.Begin(tag)
	*b = append(*b, body...)
	b.End(begin)
}

// Typed appends a Null, Number or Numbers value with element type t.
func (b *Buffer) Typed(tag Tag, t batch.Type, data []byte) {
	begin := b.Begin(tag)
	*b = append(append(*b, byte(t)), data...)
	b.End(begin)
}

// absent is the body of the Null that Absent adds.
const absent = "?"

// Absent appends a Null that marks a column as missing from the row's file. It occurs only in stream windows.
func (b *Buffer) Absent() { b.Add(Null, []byte(absent)) }

// IsAbsent reports whether v was written by Buffer.Absent.
func IsAbsent(v []byte) bool {
	return len(v) == headerSize+len(absent) && Tag(v[0]) == Null && string(v[headerSize:]) == absent
}

// Text appends a string.
func (b *Buffer) Text(s string) { b.Add(Text, []byte(s)) }

// Int appends an integer.
func (b *Buffer) Int(n int64) { b.addNumber64(batch.Int64, uint64(n)) }

// Float appends a floating-point number.
func (b *Buffer) Float(f float64) { b.addNumber64(batch.Float64, math.Float64bits(f)) }

func (b *Buffer) addNumber64(t batch.Type, bits uint64) {
	b.Typed(Number, t, binary.NativeEndian.AppendUint64(make([]byte, 0, 8), bits))
}

// Bool appends a boolean.
func (b *Buffer) Bool(is bool) {
	data := []byte{0}
	if is {
		data[0] = 1
	}
	b.Typed(Number, Bool, data)
}
