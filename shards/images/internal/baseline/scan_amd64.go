package baseline

import (
	"bytes"
	"slices"
)

const (
	maxBlocks = 10 // of a unit
	// overrun is more than the bytes that readUnit reads: a coefficient has up to 27 bits.
	overrun = maxBlocks * 64 * 4
)

// coder has what readUnit needs for a block.
type coder struct {
	dc, ac *entry
	last   *int16 // the DC coefficient of the component's previous block
}

// scan reads the coefficients of a file. It reuses its memory.
type scan struct {
	rest     []byte // of the file, from the marker after data on
	data     []byte // a restart interval without stuffed bytes, with room for overrun
	position int    // in data, in bits
	left     int    // the units until the next restart
	interval int
	restarts int
	tables   [2][4]table
	coders   []coder // for the blocks of a unit
	last     [3]int16
}

// begin prepares for the first unit.
func (s *scan) begin(h *header, rest []byte) bool {
	s.coders, s.interval, s.restarts = s.coders[:0], h.interval, 0
	for i := range h.components() {
		d, a := h.scan[2*i+1]>>4, h.scan[2*i+1]&15
		dc, ac := &s.tables[0][d], &s.tables[1][a]
		if !dc.set(h.table(0, d), false) || !ac.set(h.table(1, a), true) {
			return false
		}
		for range h.blocks[i].X * h.blocks[i].Y {
			s.coders = append(s.coders, coder{&dc.entries[0], &ac.entries[0], &s.last[i]})
		}
	}
	return s.restart(rest)
}

// restart copies the bytes up to the next marker.
func (s *scan) restart(rest []byte) bool {
	s.position, s.left, s.last = 0, s.interval, [3]int16{}
	for data := s.data[:0]; ; {
		i := bytes.IndexByte(rest, 0xff)
		if i < 0 || i+1 == len(rest) {
			return false
		}
		if data = append(data, rest[:i+1]...); rest[i+1] != 0 {
			s.data, s.rest = slices.Grow(data[:len(data)-1], overrun), withoutFill(rest[i:])
			return true
		}
		rest = rest[i+2:]
	}
}

// withoutFill skips the fill bytes before a marker.
func withoutFill(rest []byte) []byte {
	for len(rest) > 2 && rest[0] == 0xff && rest[1] == 0xff {
		rest = rest[1:]
	}
	return rest
}

// endsImage reports whether the end of the image follows the last unit. Before it, cameras may
// write padding or one more restart marker, which other decoders skip too. Other leftover bytes are
// a sign of damage.
func (s *scan) endsImage() bool {
	rest := s.rest
	if s.interval > 0 && s.endsWith(rst0+s.restarts%8) {
		rest = withoutFill(rest[2:])
	}
	left := s.data[min(len(s.data), (s.position+7)/8):]
	return bytes.HasPrefix(rest, []byte{0xff, eoi}) && len(bytes.Trim(left, "\x00")) == 0
}

// endsWith reports whether all data has been read, and this marker follows.
func (s *scan) endsWith(marker int) bool {
	return (s.position+7)/8 == len(s.data) && int(s.rest[1]) == marker
}

// next reads a unit into one half of some pairs. It stores only coefficients that the file has.
func (s *scan) next(to *[maxBlocks]pair, half int) bool {
	if s.left == 0 && s.interval > 0 {
		if !s.endsWith(rst0+s.restarts%8) || !s.restart(s.rest[2:]) {
			return false
		}
		s.restarts++
	}
	s.left--
	s.position = readUnit(&to[0][8*half], s.coders, s.data, s.position, &positions)
	return 0 <= s.position && s.position <= 8*len(s.data)
}

// readUnit reads a block for each coder. It returns the new position, or -1 for a bad code.
//
//go:noescape
func readUnit(to *int16, coders []coder, data []byte, position int, positions *[256]byte) int
