package bookmark

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"math/bits"
)

// coder writes values as a string of bits, or reads them from one. A type describes its stored form
// once, in a method that passes each field to a coder. That serves both directions, so they can't
// disagree. This is a stored format.
//
// A number n is stored in Elias's gamma code of n+1, so small numbers take few bits. A set is stored
// as the lengths of its gaps and runs, which takes about 1.1 bits for each number of a random half, and
// next to nothing for a range.
type coder struct {
	reading bool
	data    []byte
	at      int  // the number of bits that were read or written
	failed  bool // whether the data has ended early, or has an impossible number
}

// numberBits limits the numbers, so that no sum of them overflows.
const numberBits = 44

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// encode runs code with a writing coder. It returns the bits and their CRC-32C in base64.
func encode(code func(*coder)) string {
	var c coder
	code(&c)
	return base64.RawURLEncoding.EncodeToString(binary.LittleEndian.AppendUint32(c.data, crc32.Checksum(c.data, castagnoli)))
}

// decode verifies the checksum of a result of encode, and runs code with a coder that reads its bits.
func decode(text string, code func(*coder)) error {
	data, err := base64.RawURLEncoding.DecodeString(text)
	end := len(data) - crc32.Size
	if err != nil || end < 0 || crc32.Checksum(data[:end], castagnoli) != binary.LittleEndian.Uint32(data[end:]) {
		return errors.New("checksum mismatch")
	}
	c := coder{reading: true, data: data[:end]}
	if code(&c); c.failed {
		return errors.New("the encoded data is truncated or contains an out-of-range value")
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
		taken := min(n, free)
		n -= taken
		// Copy the highest unwritten bits of the value into the highest free bits of the byte.
		c.data[c.at/8] |= byte(value>>n&(1<<taken-1)) << (free - taken)
		c.at += taken
	}
	return value
}

func (c *coder) read(n int) (value uint64) {
	if c.failed = c.failed || c.at+n > 8*len(c.data); c.failed {
		return 0
	}
	for range n {
		value = value<<1 | uint64(c.data[c.at/8]>>(7-c.at%8)&1)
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
	return int(1<<zeros|c.read(zeros)) - 1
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

// runs writes or reads a set.
func (c *coder) runs(r *Runs) {
	least := 0 // the lowest number at which the next run can begin
	list(c, r, func(each *Run) {
		first := least + c.number(each.First-least)
		end := first + 1 + c.number(each.End-first-1)
		c.check(end < 1<<numberBits)
		set(c, each, Run{first, end})
		least = end + 1
	})
}
