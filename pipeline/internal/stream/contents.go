package stream

import (
	"slices"

	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
	"github.com/shardfeed/shardfeed/shards"
)

// This file traces the output of a stream back to its input, so that a run can resume with a different transform.
//
// Data takes these steps:
//
//  1. Rows are read from the files. These are the stored rows.
//  2. They are shuffled within a window. A row's position is its index in the shuffled window.
//  3. The transform turns them into documents. The output of one call is a result, with a row for each document.
//  4. Packing may cut a document into several pieces. Otherwise the document is a single piece.
//  5. The pieces form output rows, in chunks called sections.
//
// Output is pending until it has been delivered to training.
//
// A unit is the smallest set of stored rows that a document can be traced to: a single row, or all rows of one
// call if the transform does not report its inputs.
//
// For example, stored row A yields one short document, and row B yields one that packing cuts in two. A's piece
// is described by A's position alone. B's two pieces are parts of a unit, since one may be delivered before the
// other.

// contents maps the rows of a section back to the stored rows that they were made from. When a cursor is
// saved, it turns "rows 6 to 8 of the lane are pending" into a [bookmark.Record] of stored rows, which
// stays valid if the transform changes.
//
// It holds no column data, so it is small enough to stay with the bookmark after the section is evicted.
// The lane's mutex guards it.
type contents struct {
	section *laneSection // a copy of the section's layout, without its data
	pieces  []pieceSource
	parts   []part
	units   []sectionUnit

	records []*bookmark.Record // caches the latest result of Records
}

// pieceSource says which stored row a piece was made from. contents has one for each piece of the section.
type pieceSource struct {
	window int32 // an index in laneSection.windows
	// Usually, a stored row yields exactly one piece, and position is the row's position in its window.
	// Otherwise, to keep this struct small, position holds the bitwise complement of an index in
	// contents.parts.
	position int32
}

// isWholeRow reports whether the piece is the entire output of one stored row.
func (p pieceSource) isWholeRow() bool { return p.position >= 0 }

// partIndex returns the index in contents.parts of a piece for which isWholeRow is false.
func (p pieceSource) partIndex() int32 { return ^p.position }

// part describes a piece that is only a part of its unit's output: one of several documents, or a range of
// a split document. Length is 0 for a whole document. unit is an index in contents.units.
type part struct {
	bookmark.Cut
	unit int
}

// sectionUnit is a unit whose output the section tracks piece by piece. Unit.Whole and Unit.Pieces, which list the
// pending output, stay empty here because they change with every step. recordOf sets them in a copy.
type sectionUnit struct {
	bookmark.Unit
	window    int
	parts     int  // how many pieces of the unit the section has
	isPartial bool // whether other pieces of it were delivered before a change
}

// sectionWindow is a window from which a section has rows.
type sectionWindow struct {
	spans []shards.Span
	taken bookmark.Runs // the positions that this section has transformed
	later bookmark.Runs // the positions that are left for later sections
}

// contentsOf describes a section that is complete.
func (s *Stream) contentsOf(sec *laneSection) *contents {
	c := &contents{pieces: make([]pieceSource, len(sec.pieces))}
	c.section = &laneSection{before: sec.before, holes: sec.holes, ends: sec.ends, windows: sec.windows}
	type unitKey struct {
		*result
		input int
	}
	units := map[unitKey]int{} // the index of each unit in c.units
	for i, p := range sec.pieces {
		// A piece embeds its result, so p.window, p.origins (the stored rows) and p.siblings describe the whole
		// transform call. p.row is the piece's document, and input is the index of its stored row in p.origins.
		input := s.tracedInput(p.result, p.row)
		isWholeDocument := s.packing == nil || !p.isPart()
		c.pieces[i].window = int32(p.window)
		// siblings lists only the inputs that produced several documents.
		isOnlyDocument := input != unknownInput && p.siblings[input] == nil
		if isWholeDocument && isOnlyDocument { // the usual case
			c.pieces[i].position = int32(p.origins[input].position)
			continue
		}
		// Otherwise, describe the piece as a part of a unit, which is created on first use.
		unitIndex, ok := units[unitKey{p.result, input}]
		if !ok {
			unitIndex = len(c.units)
			units[unitKey{p.result, input}] = unitIndex
			c.units = append(c.units, sectionUnit{Unit: s.unitOf(p, input), window: p.window, isPartial: p.isPartial})
		}
		c.units[unitIndex].parts++
		// Document is an index among the unit's documents: the whole result, or only those from the same input.
		piecePart := part{Cut: bookmark.Cut{Document: p.row}, unit: unitIndex}
		if input != unknownInput {
			piecePart.Document, _ = slices.BinarySearch(p.siblings[input], p.row)
		}
		if !isWholeDocument {
			piecePart.Offset, piecePart.Length = p.offset, p.length
		}
		c.pieces[i].position = ^int32(len(c.parts)) // the inverse of partIndex
		c.parts = append(c.parts, piecePart)
	}
	return c
}

// unitOf returns the unit that a piece belongs to. That is the stored row with the index input, or all
// rows of the transform's call if input is unknownInput.
func (s *Stream) unitOf(p piece, input int) bookmark.Unit {
	var origins []origin // the unit's stored rows
	var documents []int  // the rows of the result that were made from them
	if input == unknownInput {
		origins = p.origins
		documents = slices.Collect(bookmark.Between(0, p.rows()).All())
	} else {
		origins = p.origins[input : input+1]
		documents = p.siblings[input]
		if documents == nil { // the stored row produced only this document
			documents = []int{p.row}
		}
	}
	u := bookmark.Unit{Bits: bookmark.LongBits} // keep all bits of each document's fingerprint (its hash)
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

// Records implements [bookmark.Contents].
func (c *contents) Records(pending bookmark.Runs) []*bookmark.Record {
	if c.records == nil || !slices.Equal(c.records[0].Pending, pending) {
		c.records = c.recordOf(pending).Forms()
	}
	return c.records
}

// recordOf builds the record for the given pending rows of the lane. It sorts the stored rows into three
// kinds:
//
//   - If none of a row's output was delivered, the record selects the whole row.
//   - If some was delivered, the record has a unit that lists the remaining pieces.
//   - If all was delivered, the record leaves the row out.
//
// A row that the transform has dropped is of the first kind, so a new transform gets it again.
func (c *contents) recordOf(pending bookmark.Runs) *bookmark.Record {
	sec := c.section
	r := bookmark.Record{Pending: pending}
	isPending := c.pendingPieces(pending)
	delivered := make([][]int, len(sec.windows))        // for each window, the positions with some delivered output
	pendingDocuments := make([][]int, len(c.units))     // for each unit, the documents that are entirely pending
	pendingCuts := make([][]bookmark.Cut, len(c.units)) // for each unit, the pending pieces of split documents
	for i, p := range c.pieces {
		switch {
		case p.isWholeRow() && isPending[i]:
			r.Documents++ // counts the documents of entirely pending stored rows
		case p.isWholeRow():
			delivered[p.window] = append(delivered[p.window], int(p.position))
		case isPending[i]:
			part := c.parts[p.partIndex()]
			if isWholeDocument := part.Length == 0; isWholeDocument {
				pendingDocuments[part.unit] = append(pendingDocuments[part.unit], part.Document)
			} else {
				pendingCuts[part.unit] = append(pendingCuts[part.unit], part.Cut)
			}
		}
	}
	// A unit that is entirely pending needs no fingerprints: its stored rows are simply read again.
	partial := make([][]bookmark.Unit, len(sec.windows))
	for i, u := range c.units { // u is a copy
		u.Whole = bookmark.RunsOf(pendingDocuments[i])
		u.Pieces = pendingCuts[i]
		pendingParts := u.Size()
		allPartsPending := pendingParts == u.parts
		if allPartsPending && !u.isPartial {
			r.Documents += u.Documents()
			continue
		}
		delivered[u.window] = slices.AppendSeq(delivered[u.window], u.Positions.All())
		if pendingParts > 0 {
			partial[u.window] = append(partial[u.window], u.Unit)
		}
	}
	// In each window, select the stored rows without delivered output, and the partly delivered units.
	if len(pending) > 0 {
		for i, w := range sec.windows {
			undelivered := w.taken.Without(bookmark.RunsOf(delivered[i]))
			selection := bookmark.Selection{Spans: w.spans, Whole: undelivered, Partial: partial[i]}
			r.Windows = bookmark.AppendSelection(r.Windows, selection)
		}
	}
	// The section may end in the middle of its last window. Record the rest of that window separately.
	last := sec.windows[len(sec.windows)-1]
	r.Later = bookmark.AppendSelection(nil, bookmark.Selection{Spans: last.spans, Whole: last.later})
	return r.Sealed()
}

// pendingPieces reports for each piece whether it lies in one of the pending rows of the lane.
func (c *contents) pendingPieces(pending bookmark.Runs) []bool {
	isPending := make([]bool, len(c.pieces))
	for row := range pending.All() {
		first, end := c.section.rangeOf(row)
		for i := first; i < end; i++ {
			isPending[i] = true
		}
	}
	return isPending
}

// provenance holds the facts about a result that contentsOf needs to trace its documents to stored rows.
type provenance struct {
	window    int  // an index in laneSection.windows
	isPartial bool // whether the result finishes a unit that was partly delivered before a change

	isUntraced bool          // whether all its stored rows count as one unit, because a document may be from any of them
	siblings   map[int][]int // for each input that has made several documents, their rows in the result
}

// trace groups the documents of a result by their inputs, and sets r.siblings. If the input of any
// document is unknown, it sets r.isUntraced instead.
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
		case r.siblings[input] == nil: // the input's second document
			if r.siblings == nil {
				r.siblings = map[int][]int{}
			}
			r.siblings[input] = []int{first[input], row}
		default:
			r.siblings[input] = append(r.siblings[input], row)
		}
	}
}

// tracedInput is like inputOf, but returns unknownInput for all rows of an untraced result. One document
// with an unknown input could be a sibling of any other.
func (s *Stream) tracedInput(r *result, row int) int {
	if r.isUntraced {
		return unknownInput
	}
	return s.inputOf(r, row)
}
