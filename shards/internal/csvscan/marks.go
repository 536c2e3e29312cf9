package csvscan

import "encoding/binary"

// width is how many bytes are looked at together: one for each bit of a word.
const width = 64

// marks has a bit for each byte of a block that is a certain character.
type marks struct{ separator, quote, newline, cr, backslash uint64 }

// find returns the marks of the first blocks of text, at least one, in the memory of m.
func find(m []marks, text []byte, separator byte) []marks {
	if len(text) < width {
		var last [width]byte
		copy(last[:], text)
		text = last[:]
	}
	if m = m[:min(len(m), len(text)/width)]; vector {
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
		m.separator |= equal(word, separator) << i
		m.quote |= equal(word, '"') << i
		m.newline |= equal(word, '\n') << i
		m.cr |= equal(word, '\r') << i
		m.backslash |= equal(word, '\\') << i
	}
}

// ones has 1 in each byte.
const ones = 0x0101010101010101

// equal returns a bit for each byte of a word that is c.
func equal(word uint64, c byte) uint64 {
	word ^= ones * uint64(c)
	zero := ^(word&(0x7f*ones) + 0x7f*ones | word) >> 7 & ones
	return zero * 0x0102040810204080 >> 56
}
