package bookmark

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"math/bits"
)

// coder is the bit-level serializer for the variable-length parts of a bookmark. The same type both writes and
// reads: a type describes its format once, in a method that passes each field to a coder, so the two
// directions cannot disagree. Saved states depend on this format.
//
// A number n is stored as the Elias gamma code of n+1, so small numbers take few bits. A set of numbers is
// run-length encoded. A random half of the numbers below 1000 takes about 1100 bits, and a single range takes
// almost nothing.
type coder struct {
	reading bool
	data    []byte
	at      int  // the number of bits that were read or written
	failed  bool // whether the data is truncated or contains an invalid number
}

// numberBits limits the numbers, so that no sum of them overflows.
const numberBits = 44

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// encode runs code with a writing coder. It returns the bits and their CRC-32C in base64.
func encode(code func(*coder)) string {
	var c coder
	code(&c)
	checksum := crc32.Checksum(c.data, castagnoli)
	return base64.RawURLEncoding.EncodeToString(binary.LittleEndian.AppendUint32(c.data, checksum))
}

// decode verifies the checksum of a result of encode, and runs code with a coder that reads its bits.
func decode(text string, code func(*coder)) error {
	data, err := base64.RawURLEncoding.DecodeString(text)
	end := len(data) - crc32.Size
	hasChecksum := err == nil && end >= 0
	if !hasChecksum || crc32.Checksum(data[:end], castagnoli) != binary.LittleEndian.Uint32(data[end:]) {
		return errors.New("checksum mismatch")
	}
	c := coder{reading: true, data: data[:end]}
	code(&c)
	if c.failed {
		return errors.New("the saved list of rows is truncated or contains an out-of-range value")
	}
	return nil
}

// bits writes the lowest n bits of a value and returns it, or reads n bits.
func (c *coder) bits(value uint64, n int) uint64 {
	if c.reading {
		return c.read(n)
	}
	for n > 0 {
		if c.at%8 == 0 {
			c.data = append(c.data, 0)
		}
		free := 8 - c.at%8
		width := min(n, free) // the number of bits that go into this byte
		n -= width
		// Copy the highest unwritten bits of the value into the highest free bits of the byte.
		chunk := (value >> n) & (1<<width - 1)
		c.data[c.at/8] |= byte(chunk) << (free - width)
		c.at += width
	}
	return value
}

// read reads n bits, most significant first. It returns 0 after a failure.
func (c *coder) read(n int) (value uint64) {
	c.check(c.at+n <= 8*len(c.data))
	if c.failed {
		return 0
	}
	for range n {
		bit := (c.data[c.at/8] >> (7 - c.at%8)) & 1
		value = value<<1 | uint64(bit)
		c.at++
	}
	return value
}

// number writes n and returns it, or ignores n and reads a number. n must not be negative. The code is n+1
// in binary, after one zero for each digit but the first: 0 is 1, 1 is 010, and 4 is 00101.
func (c *coder) number(n int) int {
	if !c.reading {
		width := bits.Len64(uint64(n + 1))
		c.bits(0, width-1)
		c.bits(uint64(n+1), width)
		return n
	}
	zeros := 0
	for !c.failed && c.read(1) == 0 {
		zeros++
		c.check(zeros <= numberBits)
	}
	if c.failed {
		return 0
	}
	// The loop has consumed the leading 1 of n+1. As many digits follow as there were zeros.
	nPlusOne := 1<<zeros | c.read(zeros)
	return int(nPlusOne) - 1
}

// fields writes or reads some numbers.
func (c *coder) fields(numbers ...*int) {
	for _, n := range numbers {
		set(c, n, c.number(*n))
	}
}

// check makes reading fail unless a condition holds.
func (c *coder) check(ok bool) { c.failed = c.failed || !ok }

// set assigns value to field if c is reading. A writing coder must not assign, because several goroutines
// may encode the same record at once.
func set[T any](c *coder, field *T, value T) {
	if c.reading {
		*field = value
	}
}

// list writes or reads the length of a slice, and then each element.
func list[S ~[]T, T any](c *coder, elements *S, code func(*T)) {
	n := c.number(len(*elements))
	for i := 0; i < n && !c.failed; i++ {
		if c.reading {
			*elements = append(*elements, *new(T))
		}
		code(&(*elements)[i])
	}
}

// runs writes or reads a set of numbers. Each range is stored as its distance from the earliest possible start,
// and its length minus one.
//
// For example, take the set 1, 2, 3, 7. The first range could start at 0, so it is stored as (1, 2). Ranges never
// touch, so the second could start at 5, and is stored as (2, 0).
func (c *coder) runs(r *Runs) {
	earliest := 0
	list(c, r, func(each *Run) {
		// When reading, number ignores these arguments, and returns the stored values.
		distance := c.number(each.First - earliest)
		lengthMinusOne := c.number(each.End - each.First - 1)
		first := earliest + distance
		end := first + lengthMinusOne + 1
		c.check(end < 1<<numberBits)
		set(c, each, Run{first, end})
		earliest = end + 1
	})
}
