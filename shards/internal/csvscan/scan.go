// Package csvscan finds the rows, fields and numbers of regular CSV text, many bytes at a time.
// It stops at anything unusual, and leaves that to the parser in package format.
package csvscan

import (
	"math/bits"
	"slices"
)

// Syntax is a set of things that regular rows may have.
type Syntax uint8

// The last four refer to quotes.
const (
	Empty       Syntax = 1 << iota // fields without text
	Quotes                         // around whole fields
	Doubled                        // quotes in quotes
	Newlines                       // in quotes
	Backslashes                    // in quotes, as text
)

// Scanner finds regular rows.
type Scanner struct {
	Separator byte // not 0, a quote or a line end
	Fields    int  // in a row
	Allowed   Syntax

	// Ends has the end of each row that Scan has found, behind its newline.
	Ends []int
	// Multiline is false if each of these rows is one line.
	Multiline bool

	marks      [16]marks
	delimiters []uint64 // for each block, the separators and newlines outside of quotes
}

// Scan finds the regular rows at the start of text, up to the first one that reaches limit bytes.
func (s *Scanner) Scan(text []byte, limit int) {
	s.Ends, s.delimiters, s.Multiline = s.Ends[:0], s.delimiters[:0], false
	var next, found int // in s.marks
	var q quotes
	fields, before := 0, uint64(1)<<63 // the delimiters of the block before
	for at := 0; at < len(text); at += width {
		if next++; next >= found {
			next, found = 0, len(find(s.marks[:], text[at:], s.Separator))
		}
		m := &s.marks[next]
		delimiters, odd := m.separator|m.newline, uint64(0)
		if delimiters|m.quote|m.cr|m.backslash|(q.closing|q.cr)>>63 == 0 { // the middle of a long field
			s.delimiters, before = append(s.delimiters, 0), 0
			continue
		}
		if m.quote|(q.inside|q.closing|q.cr)>>63 != 0 {
			delimiters, odd = s.quoted(&q, m, before)
		}
		if s.Allowed&Empty == 0 {
			odd |= behind(delimiters, before) & (delimiters | m.cr)
		}
		s.delimiters, before = append(s.delimiters, delimiters), delimiters
		for delimiters &= (odd - 1) &^ odd; delimiters&m.newline != 0; fields = 0 {
			ends := delimiters & m.newline
			row, end := ends^(ends-1), at+bits.TrailingZeros64(ends)+1
			if fields+bits.OnesCount64(delimiters&row) != s.Fields {
				return
			}
			if s.Ends = append(s.Ends, end); end >= limit {
				return
			}
			delimiters &^= row
		}
		if fields += bits.OnesCount64(delimiters); odd != 0 {
			return
		}
	}
}

// quotes has the bytes of a block that are inside of quotes, the closing quotes, and the
// carriage returns behind those.
type quotes struct{ inside, closing, cr uint64 }

// behind returns the bytes that follow some others in this block or in the one before.
func behind(these, before uint64) uint64 { return these<<1 | before>>63 }

// quoted advances q to a block with quotes. It returns its delimiters, and the bytes that aren't regular.
func (s *Scanner) quoted(q *quotes, m *marks, before uint64) (delimiters, odd uint64) {
	inside := m.quote ^ q.inside>>63 // becomes the parity of the quotes up to each byte
	inside ^= inside << 1
	inside ^= inside << 2
	inside ^= inside << 4
	inside ^= inside << 8
	inside ^= inside << 16
	inside ^= inside << 32
	delimiters = (m.separator | m.newline) &^ inside
	opening, closing := m.quote&inside, m.quote&^inside
	closed := behind(closing, q.closing)
	odd = opening&^(behind(delimiters, before)|closed) | closed&^(delimiters|opening|m.cr) | behind(closed&m.cr, q.cr)&^m.newline
	odd |= s.unless(Quotes, m.quote) | s.unless(Doubled, opening&closed) | s.unless(Newlines, m.newline&inside) | s.unless(Backslashes, m.backslash&inside)
	*q, s.Multiline = quotes{inside, closing, closed & m.cr}, s.Multiline || m.newline&inside != 0
	return delimiters, odd
}

// unless returns some bytes, unless their syntax is allowed.
func (s *Scanner) unless(allowed Syntax, these uint64) uint64 {
	if s.Allowed&allowed != 0 {
		return 0
	}
	return these
}

// Starts returns the start of each field in the rows that Scan has found, and their end. A field
// ends one byte before the next one starts. The result may use the memory of old.
func (s *Scanner) Starts(old []uint32) []uint32 {
	all := 1 + len(s.Ends)*s.Fields
	starts := slices.Grow(old[:0], all+width)[:all+width]
	starts[0] = 0
	for block, n := 0, 1; n < all; block++ {
		left, base := s.delimiters[block], uint32(block*width+1)
		next := func() uint32 {
			start := base + uint32(bits.TrailingZeros64(left))
			left &= left - 1
			return start
		}
		to := starts[n:]
		for n += bits.OnesCount64(left); left != 0; to = to[4:] { // four at a time make the loop predictable
			four := (*[4]uint32)(to)
			four[0], four[1], four[2], four[3] = next(), next(), next(), next()
		}
	}
	return starts[:all]
}
