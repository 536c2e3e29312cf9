package baseline

import (
	"bytes"
	"slices"
)

const (
	dcBits, acBits = 9, 11 // index a table
	longBits       = 17    // decide any symbol: its code, and the sign of its value
	endOfBlock     = 128   // a step that leaves any block
)

// An entry decodes one or two coefficients. If it has only one, that counts as the first and as the
// last. From the lowest bit on, it has:
//
//	 8  the length of all, in bits
//	 8  the length of the first
//	 8  the step to the first, in zigzag order
//	 8  the step from there to the last
//	16  the value of the first, if there are two
//	16  the value of the last, minus all bits read as a number
//
// Of the last value, only the sign has to be in the index. If the length is 0, the code is longer
// than the index. The last field then is the start of the entries for the rest of longBits, or is 0
// if there is no such code.
type entry uint64

const noCode entry = endOfBlock << 16

// A prefix is a code and the sign of its value.
type prefix struct {
	bits, width        int
	length, step, base int // as in an entry
}

// table is a Huffman table. It reuses its memory.
type table struct {
	source   []byte // as in header.huffman
	prefixes []prefix
	entries  []entry
}

// set builds the table, unless it is the same as before. It reports whether source is valid.
func (t *table) set(source []byte, ac bool) bool {
	if source == nil || bytes.Equal(source, t.source) {
		return source != nil
	}
	if !t.setPrefixes(source, ac) {
		return false
	}
	index := dcBits
	if ac {
		index = acBits
	}
	t.source, t.entries = append(t.source[:0], source...), t.entries[:0]
	t.grow(index)
	for _, p := range t.prefixes {
		e := entry(p.length | p.length<<8 | p.step<<16 | p.base<<48)
		if more := p.width - index; more > 0 {
			if t.entries[p.bits>>more] == noCode {
				t.entries[p.bits>>more] |= entry(len(t.entries)) << 48
				t.grow(longBits - index)
			}
			fill(t.entries[t.entries[p.bits>>more]>>48:], p.bits&(1<<more-1), longBits-p.width, e)
		} else if fill(t.entries, p.bits, -more, e); ac && p.step != endOfBlock {
			t.addPairs(p)
		}
	}
	return true
}

// grow adds the entries for an index of some bits.
func (t *table) grow(bits int) {
	n := len(t.entries)
	t.entries = slices.Grow(t.entries, 1<<bits)[:n+1<<bits]
	fill(t.entries[n:], 0, bits, noCode)
}

// fill sets the entries whose index is some bits followed by any free ones.
func fill(entries []entry, bits, free int, e entry) {
	entries = entries[bits<<free : (bits+1)<<free]
	for i := range entries {
		entries[i] = e
	}
}

// setPrefixes lists the prefixes, shorter codes first. It leaves out symbols that images of 8 bits
// don't have.
func (t *table) setPrefixes(source []byte, ac bool) bool {
	t.prefixes = t.prefixes[:0]
	code, symbols := 0, source[16:]
	for i, n := range source[:16] {
		width := i + 1
		for _, symbol := range symbols[:n] {
			switch step, size := int(symbol>>4)+1, int(symbol&15); {
			case !ac && (symbol > 15 || len(source) > 16+16):
				return false
			case symbol == 0:
				t.prefixes = append(t.prefixes, prefix{code, width, width, endOfBlock, -code})
			case symbol == 0xf0: // 16 zeros
				t.prefixes = append(t.prefixes, prefix{code, width, width, step, -code})
			case size > 0 && size <= 11:
				t.prefixes = append(t.prefixes,
					prefix{2 * code, width + 1, width + size, step, 1 - (code+1)<<size},
					prefix{2*code + 1, width + 1, width + size, step, -code << size})
			}
			code++
		}
		if code >= 1<<width {
			return false
		}
		code, symbols = 2*code, symbols[n:]
	}
	return true
}

// addPairs adds the entries in which another coefficient follows first.
func (t *table) addPairs(first prefix) {
	rest := first.length - first.width
	for _, last := range t.prefixes {
		free := acBits - first.length - last.width
		if free < -1 {
			return
		}
		steps := first.length + last.length | first.length<<8 | first.step<<16 | last.step<<24
		for bits := first.bits << rest; free >= 0 && bits < (first.bits+1)<<rest; bits++ {
			values := (first.base+bits)&0xffff | (last.base-bits<<last.length)<<16
			fill(t.entries, bits<<last.width|last.bits, free, entry(steps|values<<32))
		}
	}
}
