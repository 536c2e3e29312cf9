package fastjpeg

import (
	"bytes"
	"slices"
)

const (
	dcBits, acBits = 9, 11 // the index widths of the first-level DC and AC lookup tables
	bandBits       = 10    // the same for the AC tables of progressive files, which are rebuilt for every scan
	longBits       = 17    // enough bits for the longest Huffman code plus the sign bit of its value
	endOfBlock     = 128   // a zigzag step large enough to move past the end of any block
)

// A codeKind specifies what the symbols of a Huffman table mean.
type codeKind int

const (
	dcCodes         codeKind = iota
	sequentialCodes          // the AC coefficients of a baseline file
	bandCodes                // the high bits of AC coefficients in a progressive file
	refinementCodes          // one further bit of AC coefficients in a progressive file
)

// codeKinds contains each kind's index width, and the largest number of bits in a coefficient.
var codeKinds = [...]struct{ indexBits, maxSize int }{
	dcCodes:         {dcBits, 11},
	sequentialCodes: {acBits, 11},
	bandCodes:       {bandBits, 11},
	refinementCodes: {bandBits, 1},
}

// A huffmanEntry is a lookup table entry that decodes one or two DCT coefficients. If it decodes only one, "first"
// and "last" below both refer to that coefficient. Its fields are:
//
//	bits  0-7   the total number of input bits consumed
//	bits  8-15  the number of input bits in the first coefficient
//	bits 16-23  the zigzag distance to the first coefficient
//	bits 24-31  the zigzag distance from the first coefficient to the last
//	bits 32-47  the value of the first coefficient, if there are two
//	bits 48-63  a bias; adding the consumed bits, read as an integer, yields the last coefficient
//
// Because of the bias, the table index only has to extend to the sign bit of the last coefficient. A total of 0 bits
// means that the code is longer than the index. Bits 48-63 then contain the offset of a second-level table, or 0 if
// the code is invalid. The two levels together are indexed by longBits bits.
//
// In a progressive file, an end-of-block code applies to a run of blocks. Its "coefficient" is the length of that run.
type huffmanEntry uint64

const invalidCode huffmanEntry = endOfBlock << 16

// A prefix is a Huffman code followed by the sign bit of its DCT coefficient, if it has one. It is the part of the
// input that selects a lookup table entry.
type prefix struct {
	// bits is the bit pattern of the prefix, and width is its length in bits.
	bits, width int
	// length is the total number of bits in the code and its value. step is the zigzag distance from the previous
	// coefficient. Adding base to those bits, read as an integer, yields the coefficient.
	length, step, base int
}

// huffmanTable is a lookup table for decoding Huffman codes. Its buffers are reused from one file to the next.
type huffmanTable struct {
	spec     []byte // the table definition from the JPEG file: 16 counts of codes by length, then the symbols
	kind     codeKind
	prefixes []prefix
	entries  []huffmanEntry
}

// build constructs the lookup table from spec, a JPEG Huffman table definition, and reports whether spec is valid. It
// does no work if spec and kind are unchanged since the last build.
func (t *huffmanTable) build(spec []byte, kind codeKind) bool {
	if spec == nil || kind == t.kind && bytes.Equal(spec, t.spec) {
		return spec != nil
	}
	if !t.setPrefixes(spec, kind) {
		return false
	}
	indexBits := codeKinds[kind].indexBits
	t.spec, t.kind, t.entries = append(t.spec[:0], spec...), kind, t.entries[:0]
	t.grow(indexBits)
	for _, p := range t.prefixes {
		e := huffmanEntry(p.length | p.length<<8 | p.step<<16 | p.base<<48)
		if extraBits := p.width - indexBits; extraBits > 0 {
			if t.entries[p.bits>>extraBits] == invalidCode {
				t.entries[p.bits>>extraBits] |= huffmanEntry(len(t.entries)) << 48
				t.grow(longBits - indexBits)
			}
			fillEntries(t.entries[t.entries[p.bits>>extraBits]>>48:], p.bits&(1<<extraBits-1), longBits-p.width, e)
		} else {
			fillEntries(t.entries, p.bits, -extraBits, e)
			if kind == sequentialCodes && p.step != endOfBlock {
				t.addPairs(p)
			}
		}
	}
	return true
}

// decodeDC returns the DC difference at the start of bits, and its length in bits, which is 0 if the code is invalid.
func (t *huffmanTable) decodeDC(bits uint64) (value int16, length int) {
	e := t.entries[bits>>(64-dcBits)]
	if byte(e) == 0 && e != invalidCode {
		e = t.entries[uint64(e>>48)+bits<<dcBits>>(64-longBits+dcBits)]
	}
	return int16(bits>>(-e&63)) + int16(e>>48), int(byte(e))
}

// grow appends 1<<bits entries to the table, all initially marked as invalid codes.
func (t *huffmanTable) grow(bits int) {
	n := len(t.entries)
	t.entries = slices.Grow(t.entries, 1<<bits)[:n+1<<bits]
	fillEntries(t.entries[n:], 0, bits, invalidCode)
}

// fillEntries stores e at every index that consists of the bit pattern bits followed by freeBits arbitrary bits.
func fillEntries(entries []huffmanEntry, bits, freeBits int, e huffmanEntry) {
	entries = entries[bits<<freeBits : (bits+1)<<freeBits]
	for ; len(entries) >= 4; entries = entries[4:] { // filling tables takes most of the time for a tiny image
		entries[0], entries[1], entries[2], entries[3] = e, e, e, e
	}
	for i := range entries {
		entries[i] = e
	}
}

// setPrefixes fills t.prefixes with the codes of the Huffman table definition spec, shortest first, and reports
// whether spec is valid. It skips symbols that cannot occur in 8-bit images.
func (t *huffmanTable) setPrefixes(spec []byte, kind codeKind) bool {
	t.prefixes = t.prefixes[:0]
	code, symbols := 0, spec[16:]
	hasBlockRuns, maxSize := kind == bandCodes || kind == refinementCodes, codeKinds[kind].maxSize
	for i, n := range spec[:16] {
		width := i + 1
		for _, symbol := range symbols[:n] {
			switch step, size := int(symbol>>4)+1, int(symbol&15); {
			case kind == dcCodes && (symbol > 15 || len(spec) > 16+16):
				return false
			case symbol == 0xf0: // a run of 16 zeros
				t.prefixes = append(t.prefixes, prefix{code, width, width, step, -code})
			case size == 0 && hasBlockRuns:
				runBits := step - 1
				t.prefixes = append(t.prefixes, prefix{code, width, width + runBits, endOfBlock, (1 - code) << runBits})
			case symbol == 0:
				t.prefixes = append(t.prefixes, prefix{code, width, width, endOfBlock, -code})
			case size > 0 && size <= maxSize:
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

// addPairs adds lookup table entries that decode two AC coefficients at once. It pairs first with every code that
// still fits in the table index after it.
func (t *huffmanTable) addPairs(first prefix) {
	rest := first.length - first.width
	for _, last := range t.prefixes {
		free := acBits - first.length - last.width
		if free < -1 {
			return
		}
		steps := first.length + last.length | first.length<<8 | first.step<<16 | last.step<<24
		for bits := first.bits << rest; free >= 0 && bits < (first.bits+1)<<rest; bits++ {
			values := (first.base+bits)&0xffff | (last.base-bits<<last.length)<<16
			fillEntries(t.entries, bits<<last.width|last.bits, free, huffmanEntry(steps|values<<32))
		}
	}
}
