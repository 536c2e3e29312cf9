package csvscan

import "encoding/binary"

// width is the size of a block in bytes. Each byte corresponds to one bit of a uint64 mask.
const width = 64

// marks holds one bitmask per special CSV character. Bit i is set if byte i of a 64-byte block is that character.
type marks struct{ separator, quote, newline, cr, backslash uint64 }

// findMarks computes the bitmasks of special characters for one or more 64-byte blocks at the start of text. It
// stores them in m, and returns the filled prefix of m.
func findMarks(m []marks, text []byte, separator byte) []marks {
	if len(text) < width {
		var last [width]byte
		copy(last[:], text)
		text = last[:]
	}
	m = m[:min(len(m), len(text)/width)]
	if vector {
		findVector(m, &text[0], separator)
		return m
	}
	findPortable(&m[0], (*[width]byte)(text), separator)
	return m[:1]
}

func findPortable(m *marks, block *[width]byte, separator byte) {
	*m = marks{}
	for i := 0; i < width; i += 8 {
		word := binary.LittleEndian.Uint64(block[i:])
		m.separator |= matchByte(word, separator) << i
		m.quote |= matchByte(word, '"') << i
		m.newline |= matchByte(word, '\n') << i
		m.cr |= matchByte(word, '\r') << i
		m.backslash |= matchByte(word, '\\') << i
	}
}

// ones is the word in which every byte is 1. Multiplying it by a byte repeats that byte eight times.
const ones = 0x0101010101010101

// matchByte returns an 8-bit mask in which bit i is set if byte i of word equals c.
func matchByte(word uint64, c byte) uint64 {
	word ^= ones * uint64(c)
	zero := ^(word&(0x7f*ones) + 0x7f*ones | word) >> 7 & ones
	return zero * 0x0102040810204080 >> 56
}
