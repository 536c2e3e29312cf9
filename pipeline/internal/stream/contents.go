package stream

import (
	"slices"

	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
	"github.com/shardfeed/shardfeed/shards"
)

// contents says which stored rows the rows of a section are made of. It has no values, so it is small, and
// stays with the bookmark after the section has left memory. The lane's mutex guards it.
type contents struct {
	section *laneSection // without its pieces
	pieces  []pieceSource
	parts   []part
	units   []sectionUnit

	records []*bookmark.Record // the latest result of Records
}

// pieceSource says where a piece comes from. Most pieces are all that one stored row has given.
type pieceSource struct {
	window int32 // an index in laneSection.windows
	// position is that of the stored row. For other pieces, it is the complement of an index in contents.parts.
	position int32
}

// part is a piece that is not all of its unit. Its length is 0 if it is a whole document.
type part struct {
	bookmark.Cut
	unit int
}

// sectionUnit is a unit of which a section has several pieces. It has no whole and no pieces of its own.
type sectionUnit struct {
	bookmark.Unit
	window    int
	parts     int  // that the section has of it
	isPartial bool // whether other pieces of it have come before a change
}

// sectionWindow is a window from which a section has rows.
type sectionWindow struct {
	spans      []shards.Span
	own, later bookmark.Runs // the positions that the section has transformed, and those that later sections have
}

// contentsOf describes a section that is complete.
func (s *Stream) contentsOf(sec *laneSection) *contents {
	c := &contents{pieces: make([]pieceSource, len(sec.pieces))}
	c.section = &laneSection{before: sec.before, holes: sec.holes, ends: sec.ends, windows: sec.windows}
	type unitKey struct {
		*result
		input int
	}
	units := map[unitKey]int{}
	for i, p := range sec.pieces {
		input := s.tracedInput(p.result, p.row)
		isWhole := s.packing == nil || !p.isPart()
		c.pieces[i].window = int32(p.window)
		if isWhole && input != unknownInput && p.siblings[input] == nil {
			c.pieces[i].position = int32(p.origins[input].position)
			continue
		}
		number, ok := units[unitKey{p.result, input}]
		if !ok {
			number = len(c.units)
			units[unitKey{p.result, input}] = number
			c.units = append(c.units, sectionUnit{Unit: s.unitOf(p, input), window: p.window, isPartial: p.isPartial})
		}
		c.units[number].parts++
		own := part{Cut: bookmark.Cut{Document: p.row}, unit: number}
		if input != unknownInput {
			own.Document, _ = slices.BinarySearch(p.siblings[input], p.row)
		}
		if !isWhole {
			own.Offset, own.Length = p.offset, p.length
		}
		c.pieces[i].position = ^int32(len(c.parts))
		c.parts = append(c.parts, own)
	}
	return c
}

// unitOf returns the unit of a piece, whose input may be unknown.
func (s *Stream) unitOf(p piece, input int) bookmark.Unit {
	origins, documents := p.origins, []int{p.row}
	if input == unknownInput {
		documents = slices.Collect(bookmark.Between(0, p.rows()).All())
	} else if origins = origins[input : input+1]; p.siblings[input] != nil {
		documents = p.siblings[input]
	}
	u := bookmark.Unit{Bits: bookmark.LongBits}
	for _, o := range origins {
		u.Positions = bookmark.AppendRun(u.Positions, o.position, o.position+1)
	}
	for _, row := range documents {
		u.Fingerprints = append(u.Fingerprints, s.fingerprintOf(p.result, row))
	}
	return u
}

// Pieces implements [bookmark.Contents].
func (c *contents) Pieces() int { return len(c.pieces) }

// Records returns the forms of the record for some pending rows of the lane.
func (c *contents) Records(pending bookmark.Runs) []*bookmark.Record {
	if c.records == nil || !slices.Equal(c.records[0].Pending, pending) {
		c.records = c.recordOf(pending).Forms()
	}
	return c.records
}

// recordOf returns the record for some pending rows of the lane. Rows that the transform has dropped haven't
// come either, so another transform gets them again.
func (c *contents) recordOf(pending bookmark.Runs) *bookmark.Record {
	sec := c.section
	r := bookmark.Record{Pending: pending}
	isPending := make([]bool, len(c.pieces))
	for row := range pending.All() {
		for i, end := sec.rangeOf(row); i < end; i++ {
			isPending[i] = true
		}
	}
	gone := make([][]int, len(sec.windows)) // the positions of which something has come
	whole := make([][]int, len(c.units))
	pieces := make([][]bookmark.Cut, len(c.units))
	for i, p := range c.pieces {
		switch {
		case p.position >= 0 && isPending[i]:
			r.Documents++
		case p.position >= 0:
			gone[p.window] = append(gone[p.window], int(p.position))
		case !isPending[i]:
		case c.parts[^p.position].Length == 0:
			part := c.parts[^p.position]
			whole[part.unit] = append(whole[part.unit], part.Document)
		default:
			part := c.parts[^p.position]
			pieces[part.unit] = append(pieces[part.unit], part.Cut)
		}
	}
	partial := make([][]bookmark.Unit, len(sec.windows))
	for i, u := range c.units {
		u.Whole, u.Pieces = bookmark.RunsOf(whole[i]), pieces[i]
		if u.Size() == u.parts && !u.isPartial {
			r.Documents += u.Documents()
			continue
		}
		gone[u.window] = slices.AppendSeq(gone[u.window], u.Positions.All())
		if u.Size() > 0 {
			partial[u.window] = append(partial[u.window], u.Unit)
		}
	}
	if len(pending) > 0 {
		for i, w := range sec.windows {
			r.Windows = bookmark.AppendSelection(r.Windows, bookmark.Selection{Spans: w.spans, Whole: w.own.Without(bookmark.RunsOf(gone[i])), Partial: partial[i]})
		}
	}
	last := sec.windows[len(sec.windows)-1]
	r.Later = bookmark.AppendSelection(nil, bookmark.Selection{Spans: last.spans, Whole: last.later})
	return r.Sealed()
}

// provenance is what a section notes of each of its results.
type provenance struct {
	window    int  // an index in laneSection.windows
	isPartial bool // whether the rows are a unit of selection.partial

	isUntraced bool          // whether all its rows are one unit, as if the transform hasn't named an input
	siblings   map[int][]int // the documents of each input that has made several
}

// trace sets isUntraced and siblings.
func (s *Stream) trace(r *result) {
	if s.Transform == nil {
		return
	}
	first := slices.Repeat([]int{-1}, len(r.origins)) // the first document of each input
	for row := range r.rows() {
		input := s.inputOf(r, row)
		switch {
		case input == unknownInput:
			r.isUntraced = true
			return
		case first[input] < 0:
			first[input] = row
		case r.siblings == nil:
			r.siblings = map[int][]int{input: {first[input], row}}
		case r.siblings[input] == nil:
			r.siblings[input] = []int{first[input], row}
		default:
			r.siblings[input] = append(r.siblings[input], row)
		}
	}
}

// tracedInput is inputOf, unless some other document of the result may come from the same row.
func (s *Stream) tracedInput(r *result, row int) int {
	if r.isUntraced {
		return unknownInput
	}
	return s.inputOf(r, row)
}
