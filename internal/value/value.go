// Package value encodes the value of a row in a column, which may be nested. A value is a tag,
// the length of its body in 4 bytes, and the body. The cache stores values, so its version must
// change with this encoding.
//
// A batch has only flat columns, but Python's rows keep their dicts, lists, times and nulls. This
// encoding carries such a value as plain bytes, from a decoder to Python. The length lets a reader
// skip a value without parsing it. Take {"id": 7}, with the lengths in brackets:
//
//	Struct [21]  Text [2] "id"  Number [9] int64 7
//
// A [Buffer] writes values, and [Next] reads them. Numbers have the machine's byte order, so shards
// don't store this encoding. They have tagged JSON (tagged.go), and a [Meaning] for each column that
// needs one. [Joined] makes a nested value again from the flat columns of its fields.
package value

import (
	"encoding/binary"
	"errors"
	"math"

	"github.com/shardfeed/shardfeed/batch"
)

// Tag says what the body of a value is.
type Tag byte

// The bodies of these tags are bytes.
const (
	Null    Tag = '0' // what is missing, if that is known: a batch.Type, Text, Bytes or List; or see Absent
	Number  Tag = 'n' // a batch.Type and a number
	Numbers Tag = 'N' // a batch.Type and a list of numbers
	Text    Tag = 's'
	Bytes   Tag = 'b'
	Image   Tag = 'i' // an image file
	Photo   Tag = 'p' // an image file of a class folder, which is no mask
	JSON    Tag = 'j'
	Bad     Tag = '!' // the reason why the value can't be read
)

// The bodies of these tags are other values.
const (
	List      Tag = '['
	Fixed     Tag = '=' // one list, whose length is part of its type
	Struct    Tag = '{' // a Text and a value for each field
	Pair      Tag = '(' // a key and a value of a map
	Map       Tag = 'M' // a key and a value for each entry; keys may have any type
	Named     Tag = 'F' // an Image, and a Text with the name of its file
	Tensor    Tag = 'A' // the name of a type, the Bytes, and each dimension
	Decimal   Tag = 'D' // a Text
	Integer   Tag = 'I' // a Text, for those that int64 lacks
	Timestamp Tag = 'S' // a count, its unit in nanoseconds, and a time zone or ""
	Date      Tag = 'Y' // a count and its unit
	Time      Tag = 'T' // a count and its unit
	Duration  Tag = 'P' // a count and its unit
)

// Bool is the type of booleans, which take one byte each.
const Bool batch.Type = 0

// MaxDepth limits how deeply values are nested.
const MaxDepth = 1024

const header = 5

// ErrMalformed is the error for bytes that are no value.
var ErrMalformed = errors.New("a value in a nested column is corrupt, either in the data file or in its cached copy; " +
	"clear the cache and try again")

// Next splits off the first value.
func Next(values []byte) (tag Tag, body, rest []byte, err error) {
	if len(values) < header {
		return 0, nil, nil, ErrMalformed
	}
	n, rest := binary.NativeEndian.Uint32(values[1:]), values[header:]
	if uint64(n) > uint64(len(rest)) {
		return 0, nil, nil, ErrMalformed
	}
	return Tag(values[0]), rest[:n], rest[n:], nil
}

// Split returns the first of some values, and the others. A malformed value has no others.
func Split(values []byte) (first, rest []byte) {
	_, _, rest, _ = Next(values)
	return values[:len(values)-len(rest)], rest
}

// Buffer is a sequence of values.
type Buffer []byte

// Begin starts a value. Add its body, and pass the result to End.
func (b *Buffer) Begin(tag Tag) int {
	*b = append(*b, byte(tag), 0, 0, 0, 0)
	return len(*b)
}

// End ends a value.
func (b *Buffer) End(begin int) {
	binary.NativeEndian.PutUint32((*b)[begin-4:], uint32(len(*b)-begin))
}

// Add adds a value.
func (b *Buffer) Add(tag Tag, body []byte) {
	begin := b.Begin(tag)
	*b = append(*b, body...)
	b.End(begin)
}

// Typed adds a Null, a Number or Numbers.
func (b *Buffer) Typed(tag Tag, t batch.Type, data []byte) {
	begin := b.Begin(tag)
	*b = append(append(*b, byte(t)), data...)
	b.End(begin)
}

// absent is the body of the Null that Absent adds.
const absent = "?"

// Absent adds a Null for a column that the row's file doesn't have. Only the windows of streams have it.
func (b *Buffer) Absent() { b.Add(Null, []byte(absent)) }

// IsAbsent reports whether Absent has made a value.
func IsAbsent(v []byte) bool {
	return len(v) == header+len(absent) && Tag(v[0]) == Null && string(v[header:]) == absent
}

// Text adds a Text.
func (b *Buffer) Text(s string) { b.Add(Text, []byte(s)) }

// Int adds an integer.
func (b *Buffer) Int(n int64) { b.word(batch.Int64, uint64(n)) }

// Float adds a floating-point number.
func (b *Buffer) Float(f float64) { b.word(batch.Float64, math.Float64bits(f)) }

func (b *Buffer) word(t batch.Type, bits uint64) {
	b.Typed(Number, t, binary.NativeEndian.AppendUint64(make([]byte, 0, 8), bits))
}

// Bool adds a boolean.
func (b *Buffer) Bool(is bool) {
	data := []byte{0}
	if is {
		data[0] = 1
	}
	b.Typed(Number, Bool, data)
}
