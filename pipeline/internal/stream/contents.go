package stream

import (
	"hash/crc32"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards"
)

// contents says which stored rows the rows of a section are made of. It has no values, so it is small, and
// stays with the bookmark after the section has left memory. The lane's mutex guards it.
type contents struct {
	section *laneSection // without its pieces
	pieces  []pieceSource
	parts   []part
	units   []unit

	records []*record // the latest result of recordsOf
}

// pieceSource says where a piece comes from. Most pieces are all that one stored row has given.
type pieceSource struct {
	window int32 // an index in laneSection.windows
	// position is that of the stored row. For other pieces, it is the complement of an index in contents.parts.
	position int32
}

// part is a piece that is not all of its unit.
type part struct {
	pendingPiece
	unit int
}

// unit is the smallest set of stored rows to which some documents can be traced: one row, or else all rows
// of a call of the transform.
type unit struct {
	window    int
	positions []int
	pieces    int  // that the section has of it
	isPartial bool // whether other pieces of it have come before a change
}

// sectionWindow is a window from which a section has rows.
type sectionWindow struct {
	spans []shards.Span
	later runs // the positions that later sections have
}

// contentsOf describes a section that is complete.
func (s *Stream) contentsOf(sec *laneSection) *contents {
	c := &contents{pieces: make([]pieceSource, len(sec.pieces))}
	c.section = &laneSection{before: sec.before, holes: sec.holes, ends: sec.ends, windows: sec.windows}
	type unitKey struct {
		*result
		input int
	}
	type documentKey struct {
		*result
		row int
	}
	units := map[unitKey]int{}
	fingerprints := map[documentKey]fingerprint{}
	uses := map[fingerprint]int{}
	for i, p := range sec.pieces {
		input := s.tracedInput(p.result, p.row)
		isWhole := s.packing == nil || !p.isPart()
		c.pieces[i].window = int32(p.window)
		if isWhole && input != unknownInput && !p.isPartial && !p.hasSiblings(input) {
			c.pieces[i].position = int32(p.origins[input].position)
			continue
		}
		number, ok := units[unitKey{p.result, input}]
		if !ok {
			number = len(c.units)
			units[unitKey{p.result, input}] = number
			c.units = append(c.units, unit{window: p.window, positions: p.positionsOf(input), isPartial: p.isPartial})
		}
		c.units[number].pieces++
		document, ok := fingerprints[documentKey{p.result, p.row}]
		if !ok {
			document = s.fingerprintOf(p)
			fingerprints[documentKey{p.result, p.row}] = document
			uses[document]++
		}
		c.pieces[i].position = ^int32(len(c.parts))
		c.parts = append(c.parts, part{pendingPiece: pendingPiece{document: document}, unit: number})
		if !isWhole {
			c.parts[len(c.parts)-1].offset = p.offset
			c.parts[len(c.parts)-1].length = p.length
		}
	}
	if s.fingerprintsAllValues() {
		return c
	}
	for i, p := range c.parts {
		if uses[p.document] > 1 {
			c.parts[i].document = ambiguous
		}
	}
	return c
}

// recordsOf returns the forms of the record for some pending rows of the lane.
func (c *contents) recordsOf(pending runs) []*record {
	if c.records == nil || !slices.Equal(c.records[0].pending, pending) {
		c.records = c.recordOf(pending).forms()
	}
	return c.records
}

func (c *contents) recordOf(pending runs) *record {
	sec := c.section
	whole := make([][]int, len(sec.windows))
	partial := make([][]int, len(sec.windows))
	pieces := make([][]pendingPiece, len(sec.windows))
	ofUnits := make([][]pendingPiece, len(c.units))
	for row := range pending.all() {
		first, end := sec.rangeOf(row)
		for _, p := range c.pieces[first:end] {
			if p.position >= 0 {
				whole[p.window] = append(whole[p.window], int(p.position))
				continue
			}
			part := c.parts[^p.position]
			ofUnits[part.unit] = append(ofUnits[part.unit], part.pendingPiece)
		}
	}
	r := record{pending: pending}
	for i, u := range c.units {
		if len(ofUnits[i]) == u.pieces && !u.isPartial {
			whole[u.window] = append(whole[u.window], u.positions...)
			continue
		}
		all := len(ofUnits[i])
		named := slices.DeleteFunc(ofUnits[i], func(p pendingPiece) bool { return p.document == ambiguous })
		r.omitted.leftOut += all - len(named)
		if len(named) > 0 {
			partial[u.window] = append(partial[u.window], u.positions...)
			pieces[u.window] = append(pieces[u.window], named...)
		}
	}
	for i, w := range sec.windows {
		r.windows = appendSelection(r.windows, selection{spans: w.spans, whole: runsOf(whole[i]), partial: runsOf(partial[i]), pieces: pieces[i]})
	}
	last := sec.windows[len(sec.windows)-1]
	r.later = appendSelection(nil, selection{spans: last.spans, whole: last.later})
	return r.sealed()
}

// provenance is what a section notes of each of its results.
type provenance struct {
	window    int  // an index in laneSection.windows
	isPartial bool // whether the rows are selection.partial

	isUntraced bool  // whether the transform hasn't named the input of some document
	outputs    []int // the documents of each input; nil without a transform
}

// trace sets isUntraced and outputs.
func (s *Stream) trace(r *result) {
	if s.Transform == nil {
		return
	}
	r.outputs = make([]int, len(r.origins))
	for row := range r.rows() {
		input := s.inputOf(r, row)
		if r.isUntraced = input == unknownInput; r.isUntraced {
			return
		}
		r.outputs[input]++
	}
}

// tracedInput is inputOf, unless some other document of the result may come from the same row.
func (s *Stream) tracedInput(r *result, row int) int {
	if r.isUntraced {
		return unknownInput
	}
	return s.inputOf(r, row)
}

// hasSiblings reports whether an input has made several documents.
func (r *result) hasSiblings(input int) bool { return r.outputs != nil && r.outputs[input] > 1 }

// positionsOf returns the position of an input, or those of all if it is unknownInput.
func (r *result) positionsOf(input int) []int {
	origins := r.origins
	if input != unknownInput {
		origins = origins[input : input+1]
	}
	positions := make([]int, len(origins))
	for i, o := range origins {
		positions[i] = o.position
	}
	return positions
}

// fingerprint identifies a document by its values, so that it is found again among the results of some rows.
// It is a CRC-32C of what Stream.hash covers, followed by the lowest 8 bits of the first column's length.
type fingerprint uint64

const fingerprintBits = 40

// ambiguous replaces a fingerprint that different documents may have. It isn't stored.
const ambiguous fingerprint = 1 << fingerprintBits

func (s *Stream) fingerprintOf(p piece) fingerprint {
	var sum uint32
	columns := s.hashedColumns(p.result)
	for _, c := range columns {
		if c.Type >= batch.Float16 {
			continue
		}
		values := c.Row(p.row)
		if s.Foreign && s.packing != nil { // each call chooses its own width
			values = batch.Values("", batch.Append(make([]int64, 0, len(values.Data)/values.Type.Size()), values))
		}
		sum = crc32.Update(sum, castagnoli, values.Data)
	}
	_, length := itemsOf(&columns[0], p.row)
	return fingerprint(sum)<<8 | fingerprint(byte(length))
}

// fingerprintsAllValues reports whether documents with equal fingerprints can stand for each other.
func (s *Stream) fingerprintsAllValues() bool {
	return !s.Opaque() && !s.keepsColumns() && !slices.ContainsFunc(s.columns, func(c shards.Column) bool { return c.Type >= batch.Float16 })
}
