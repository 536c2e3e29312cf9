// Package csvscan is the fast path of the CSV reader. It locates rows and fields, and parses numbers, many bytes at a
// time.
//
// It handles only "regular" rows, which have the expected number of fields and use only the allowed [Syntax]. It
// stops at any other row, and leaves it to the general parser in package csv. In this package, a "block" is 64 bytes
// of text, and a "delimiter" is a separator or newline outside quotes.
package csvscan

import (
	"math/bits"
	"slices"
)

// Syntax is a set of CSV features that a Scanner may accept.
type Syntax uint8

// The optional CSV features.
const (
	Empty       Syntax = 1 << iota // empty fields
	Quotes                         // fields enclosed in quotes
	Doubled                        // doubled quotes inside quoted fields
	Newlines                       // newlines inside quoted fields
	Backslashes                    // literal backslashes inside quoted fields
)

// Scanner locates CSV rows that have the expected number of fields and use only the allowed syntax.
type Scanner struct {
	Separator byte // must not be NUL, a quote or a line break
	Fields    int  // the number of fields per row
	Allowed   Syntax

	// Ends holds the offset just past the newline of each row that Scan has found.
	Ends []int
	// Multiline indicates that a row may span several lines.
	Multiline bool

	marks      [16]marks
	delimiters []uint64 // for each 64-byte block, a bitmask of the unquoted separators and newlines
}

// Scan finds the regular rows at the start of text, and stores their end offsets in s.Ends. It stops after the first
// row that ends at or beyond the offset limit.
func (s *Scanner) Scan(text []byte, limit int) {
	s.Ends, s.delimiters, s.Multiline = s.Ends[:0], s.delimiters[:0], false
	var next, found int // the current index and the number of valid entries in s.marks
	var q quoteState
	fields, prevDelimiters := 0, uint64(1)<<63 // prevDelimiters is the mask of the previous block
	for at := 0; at < len(text); at += width {
		next++
		if next >= found {
			next, found = 0, len(findMarks(s.marks[:], text[at:], s.Separator))
		}
		m := &s.marks[next]
		delimiters, irregular := m.separator|m.newline, uint64(0)
		if delimiters|m.quote|m.cr|m.backslash|(q.closing|q.cr)>>63 == 0 { // the middle of a long field
			s.delimiters, prevDelimiters = append(s.delimiters, 0), 0
			continue
		}
		if m.quote|(q.inside|q.closing|q.cr)>>63 != 0 {
			delimiters, irregular = s.scanQuotes(&q, m, prevDelimiters)
		}
		if s.Allowed&Empty == 0 {
			irregular |= nextByteMask(delimiters, prevDelimiters) & (delimiters | m.cr)
		}
		s.delimiters, prevDelimiters = append(s.delimiters, delimiters), delimiters
		for delimiters &= (irregular - 1) &^ irregular; delimiters&m.newline != 0; fields = 0 {
			ends := delimiters & m.newline
			row, end := ends^(ends-1), at+bits.TrailingZeros64(ends)+1
			if fields+bits.OnesCount64(delimiters&row) != s.Fields {
				return
			}
			s.Ends = append(s.Ends, end)
			if end >= limit {
				return
			}
			delimiters &^= row
		}
		fields += bits.OnesCount64(delimiters)
		if irregular != 0 {
			return
		}
	}
}

// quoteState carries the quoting state from one 64-byte block to the next. Its bitmasks mark the bytes inside quotes,
// the closing quotes, and the carriage returns that directly follow a closing quote.
type quoteState struct{ inside, closing, cr uint64 }

// nextByteMask shifts the bitmask of a 64-byte block, so that it marks the byte after each marked byte. prevMask is
// the previous block's mask, whose last bit carries over.
func nextByteMask(mask, prevMask uint64) uint64 { return mask<<1 | prevMask>>63 }

// scanQuotes processes a 64-byte block that involves quoted fields, and updates q. It returns two bitmasks: the
// separators and newlines outside quotes, and the bytes whose syntax is malformed or not allowed.
func (s *Scanner) scanQuotes(q *quoteState, m *marks, prevDelimiters uint64) (delimiters, irregular uint64) {
	inside := m.quote ^ q.inside>>63 // becomes the parity of the quotes up to each byte
	inside ^= inside << 1
	inside ^= inside << 2
	inside ^= inside << 4
	inside ^= inside << 8
	inside ^= inside << 16
	inside ^= inside << 32
	delimiters = (m.separator | m.newline) &^ inside
	opening, closing := m.quote&inside, m.quote&^inside
	closed := nextByteMask(closing, q.closing)
	irregular = opening&^(nextByteMask(delimiters, prevDelimiters)|closed) | closed&^(delimiters|opening|m.cr) | nextByteMask(closed&m.cr, q.cr)&^m.newline
	irregular |= s.maskIfDisallowed(Quotes, m.quote) |
		s.maskIfDisallowed(Doubled, opening&closed) |
		s.maskIfDisallowed(Newlines, m.newline&inside) |
		s.maskIfDisallowed(Backslashes, m.backslash&inside)
	*q, s.Multiline = quoteState{inside, closing, closed & m.cr}, s.Multiline || m.newline&inside != 0
	return delimiters, irregular
}

// maskIfDisallowed returns mask if s.Allowed does not include feature, and 0 otherwise.
func (s *Scanner) maskIfDisallowed(feature Syntax, mask uint64) uint64 {
	if s.Allowed&feature != 0 {
		return 0
	}
	return mask
}

// Starts returns the start offset of each field in the rows that Scan has found, followed by the end offset of the
// last row. A field ends one byte before the next one starts. The result may reuse the memory of buf.
func (s *Scanner) Starts(buf []uint32) []uint32 {
	all := 1 + len(s.Ends)*s.Fields
	starts := slices.Grow(buf[:0], all+width)[:all+width]
	starts[0] = 0
	for block, n := 0, 1; n < all; block++ {
		left, base := s.delimiters[block], uint32(block*width+1)
		next := func() uint32 {
			start := base + uint32(bits.TrailingZeros64(left))
			left &= left - 1
			return start
		}
		to := starts[n:]
		for n += bits.OnesCount64(left); left != 0; to = to[4:] { // unrolled to make the branch predictable
			four := (*[4]uint32)(to)
			four[0], four[1], four[2], four[3] = next(), next(), next(), next()
		}
	}
	return starts[:all]
}
