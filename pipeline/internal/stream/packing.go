package stream

import (
	"cmp"
	"fmt"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/pipeline/internal/groups"
	"github.com/shardfeed/shardfeed/pipeline/internal/keep"
	"github.com/shardfeed/shardfeed/shards"
)

// This file packs tokenized documents into rows of a fixed length. It works on one section (a chunk of
// documents) at a time: measure finds the lengths, group plans the rows, and pack applies the plan. Before
// packing, each of the section's pieces is a document. Afterwards, a piece is the part of a document that lies
// in one row.

// Packing says how to pack the result of the transform.
type Packing struct {
	Length   int
	Strategy groups.Strategy
	Keep     []string // see pipeline.Packing
	Drop     bool     // whether to leave out documents that are longer than a row
	// Fills has the token columns that a document may lack. The caller fills them.
	Fills map[string]float64
	// Choose returns the columns to pack, the tokens first. It gets a few transformed rows.
	Choose func(columns []shards.Column, rows []batch.Column) ([]string, error)
	// LeftOut is called for each column of arrays that isn't packed, and Split for each split document.
	LeftOut func(column string)
	Split   func()
}

// measure sets the length of each document of a section, and sums the tokens. A document that Packing.Drop
// omits gets the length 0. The remainder of a document that was partly delivered before a change
// keeps the length that it has.
//
// measure fails if the columns of a document differ in length, or if its kept values can't be packed.
func (s *Stream) measure(sec *laneSection) error {
	for i, d := range sec.pieces {
		_, length := itemsOf(&d.columns[0], d.row)
		for _, c := range d.columns[1:s.tokenColumns()] {
			_, n := itemsOf(&c, d.row)
			willBeFilled := n == 0 && s.isOptional(c.Name)
			if n != length && !willBeFilled {
				return fault.Optionf("pipeline: %s: column %q has %d values, but the document has %d tokens; "+
					"provide one value per token, or remove the column; "+keep.FillAdvice,
					s.documentName(d), c.Name, n, length)
			}
		}
		if s.packing.Drop && length > s.packing.Length {
			s.warnOfTooLong(d, length)
			sec.tooLong++
			sec.pieces[i].length = 0
			continue
		}
		if err := s.checkKept(d, length); err != nil {
			return err
		}
		sec.pieces[i].length = cmp.Or(d.length, length)
		sec.tokens += sec.pieces[i].length
	}
	return nil
}

// warnOfTooLong warns about the first document that is left out for its length.
func (s *Stream) warnOfTooLong(d piece, length int) {
	s.tooLongWarning.Do(func() {
		s.Options.Warn(fmt.Sprintf("%s: dropping documents that exceed the packed length of %d tokens; for example, "+
			"%s has %d tokens", s.name, s.packing.Length, s.documentName(d), length))
	})
}

// group plans the packed rows for the documents of a section.
func (s *Stream) group(sec *laneSection) [][]groups.Segment {
	lengths := make([]int, len(sec.pieces))
	for i, d := range sec.pieces {
		lengths[i] = d.length
	}
	return s.packing.Strategy.Rows(lengths, s.packing.Length)
}

// pack replaces the documents of a section by packed rows, in a random order.
func (sec *laneSection) pack(rows [][]groups.Segment) {
	documents := sec.pieces
	sec.pieces = make([]piece, 0, len(documents)+len(rows))
	for _, i := range sec.shuffle(len(rows), "packed") {
		for _, p := range rows[i] {
			d := documents[p.Document]
			sec.pieces = append(sec.pieces, piece{result: d.result, row: d.row, offset: d.offset + p.Offset, length: p.Length})
		}
		sec.ends = append(sec.ends, len(sec.pieces))
	}
	sec.shuffle = nil // the function refers to the window, which can now be freed
}

// documentName names a row of a result in a message.
func (s *Stream) documentName(d piece) string {
	if s.Transform == nil {
		return s.rowName(d.origins[d.row])
	}
	if input := s.inputOf(d.result, d.row); input != unknownInput {
		return fmt.Sprintf("the output of transform %s for %s", s.Name, s.rowName(d.origins[input]))
	}
	return fmt.Sprintf("an output row of transform %s for file %s", s.Name, s.files.Path(d.origins[0].file))
}

// itemsOf returns the index of a row's first item in the column, and its number of items. A scalar is one item.
func itemsOf(c *batch.Column, row int) (first, n int) {
	switch {
	case len(c.Shape) == 0:
		return row, 1
	case c.Shape[0] < 0:
		return int(c.Offsets[row]), int(c.Offsets[row+1] - c.Offsets[row])
	}
	return row * c.Shape[0], c.Shape[0]
}
