package fastjpeg

import (
	"bytes"
	"encoding/binary"
	"slices"
)

const (
	maxBlocks = 10 // the maximum number of blocks in an MCU
	// scanPadding is an upper bound on the number of bytes that one call to readUnit reads, given that a coefficient
	// takes at most 27 bits.
	scanPadding = maxBlocks * 64 * 4
)

// coder points to the Huffman lookup tables and the DC predictor that readUnit uses to decode one 8×8 block.
type coder struct {
	dc, ac *huffmanEntry
	last   *int16 // the DC coefficient of the component's previous block
}

// scanReader decodes the Huffman-coded DCT coefficients of a JPEG scan, one MCU (minimum coded unit) at a time. Its
// buffers are reused from one file to the next.
type scanReader struct {
	rest            []byte // the rest of the file, starting at the marker that follows data
	data            []byte // the current restart interval with byte stuffing removed; has scanPadding bytes of spare capacity
	position        int    // the read position in data, in bits
	mcusLeft        int    // the number of MCUs until the next restart marker
	restartInterval int
	restarts        int
	tables          [2][4]huffmanTable
	coders          []coder // the decoding state for each block of an MCU
	last            [3]int16
}

// begin builds the Huffman tables defined in h, and prepares to read the compressed data at the start of rest. It
// returns false if a table is invalid or the data is truncated.
func (s *scanReader) begin(h *header, rest []byte) bool {
	s.coders, s.restartInterval, s.restarts = s.coders[:0], h.restartInterval, 0
	for i := range h.components() {
		d, a := h.scan[2*i+1]>>4, h.scan[2*i+1]&15
		dc, ac := &s.tables[0][d], &s.tables[1][a]
		if !dc.build(h.huffmanSpec(0, d), dcCodes) || !ac.build(h.huffmanSpec(1, a), sequentialCodes) {
			return false
		}
		for range h.blocks[i].X * h.blocks[i].Y {
			s.coders = append(s.coders, coder{&dc.entries[0], &ac.entries[0], &s.last[i]})
		}
	}
	return s.restart(rest)
}

// restart begins a new JPEG restart interval. It resets the DC predictors, and copies the bytes of rest up to the
// next marker into s.data, removing byte stuffing. It returns false if there is no marker.
func (s *scanReader) restart(rest []byte) bool {
	s.position, s.mcusLeft, s.last = 0, s.restartInterval, [3]int16{}
	for data := s.data[:0]; ; {
		i := bytes.IndexByte(rest, 0xff)
		if i < 0 || i+1 == len(rest) {
			return false
		}
		data = append(data, rest[:i+1]...)
		if rest[i+1] != 0 {
			s.data, s.rest = slices.Grow(data[:len(data)-1], scanPadding), skipFillBytes(rest[i:])
			return true
		}
		rest = rest[i+2:]
	}
}

// skipFillBytes returns rest without the optional 0xff fill bytes that may precede a JPEG marker.
func skipFillBytes(rest []byte) []byte {
	for len(rest) > 2 && rest[0] == 0xff && rest[1] == 0xff {
		rest = rest[1:]
	}
	return rest
}

// isAtEndOfImage reports whether the end-of-image marker follows the data read so far. Like other decoders, it
// tolerates zero padding or one extra restart marker, which some cameras write. Any other leftover bytes indicate
// corruption.
func (s *scanReader) isAtEndOfImage() bool {
	rest := s.rest
	if s.restartInterval > 0 && s.isAtMarker(rst0+s.restarts%8) {
		rest = skipFillBytes(rest[2:])
	}
	left := s.data[min(len(s.data), (s.position+7)/8):]
	return bytes.HasPrefix(rest, []byte{0xff, eoi}) && len(bytes.Trim(left, "\x00")) == 0
}

// isAtMarker reports whether the current restart interval has been fully read, and is followed by the given marker.
func (s *scanReader) isAtMarker(marker int) bool {
	return (s.position+7)/8 == len(s.data) && int(s.rest[1]) == marker
}

func (s *scanReader) isRestartDue() bool { return s.mcusLeft == 0 && s.restartInterval > 0 }

// readRestartMarker moves to the next restart interval. It returns false if the expected marker is missing.
func (s *scanReader) readRestartMarker() bool {
	marker := rst0 + s.restarts%8
	s.restarts++
	return s.isAtMarker(marker) && s.restart(s.rest[2:])
}

// readMCU decodes the coefficients of the next MCU, and reports whether its data is valid. Each output pair has
// space for two blocks, and half (0 or 1) selects which one to write. Coefficients that the file omits are left
// unchanged.
func (s *scanReader) readMCU(to *[maxBlocks]pair, half int) bool {
	if s.isRestartDue() && !s.readRestartMarker() {
		return false
	}
	s.mcusLeft--
	s.position = readUnit(&to[0][8*half], s.coders, s.data, s.position, &positions)
	return 0 <= s.position && s.position <= 8*len(s.data)
}

// peek returns at least the next 57 bits of data, most significant bit first.
func (s *scanReader) peek() uint64 {
	return binary.BigEndian.Uint64(s.data[s.position>>3:cap(s.data)]) << (s.position & 7)
}

// readUnit decodes one JPEG MCU (minimum coded unit), which has one block per element of coders. It starts at the
// given bit position in data, and stores the coefficients in the layout given by positions. It returns the new bit
// position, or -1 if it finds an invalid Huffman code.
//
//go:noescape
func readUnit(to *int16, coders []coder, data []byte, position int, positions *[256]byte) int
