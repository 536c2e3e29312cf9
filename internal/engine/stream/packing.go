package stream

import (
	"fmt"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine/document"
	"github.com/shardfeed/shardfeed/internal/engine/groups"
	"github.com/shardfeed/shardfeed/internal/engine/keep"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file packs tokenized documents into rows of a fixed length. It works on one chunk of documents at a time:
// measureDocuments finds the lengths, planPackedRows plans the rows, and pack applies the plan.
//
// Before packing, each element of outputChunk.pieces is a document. Afterwards, it is the part of a document that lies
// in one row.

// Packing configures how tokenized documents are packed into fixed-length rows.
type Packing struct {
	Length   int // the number of tokens in a packed row
	Strategy groups.Strategy
	Keep     []string // the per-document columns, such as images, that accompany the tokens
	Drop     bool     // whether to leave out documents that are longer than a row
	// Fills maps each per-token column that a document may omit to its fill value. The caller does the filling.
	Fills map[string]float64
	// Needed lists the columns that the file reader must not skip if they first appear after the first rows. It
	// applies only if the stream has no transform.
	Needed []string
	// Decode converts the columns of the files in place, if the stream has no transform.
	Decode func(rows []batch.Column, name DocumentNamer) error
	// Choose examines a few transformed rows and returns the names of the columns to pack, token column first. It also
	// returns the other columns that FindSpans needs, which affect neither the order nor the hashes.
	Choose func(columns []storage.Column, rows []batch.Column, name DocumentNamer) (packed, inspected []string, err error)
	// FindSpans examines the result of one call of the transform. It returns the spans of each document, or nil if all
	// are plain sequences.
	FindSpans func(rows []batch.Column, name DocumentNamer) ([][]document.Span, error)
	// OnOmittedColumn is called for each array column that is not packed, and may forbid omitting it.
	OnOmittedColumn func(column string) error
}

// A DocumentNamer describes the document in a row, for an error message.
type DocumentNamer = func(row int) string

func (s *Stream) documentNamer(output *transformOutput) DocumentNamer {
	return func(row int) string { return s.documentName(documentPiece{output: output, row: row}) }
}

// measureDocuments records the token count of each document in chunk and the total, dropping overlong documents if
// Packing.Drop is set. It returns an error if a document's per-token columns differ in length or its Packing.Keep
// values cannot be packed.
func (s *Stream) measureDocuments(chunk *outputChunk) error {
	for i, doc := range chunk.pieces {
		// Column 0 contains the tokens. The other per-token columns, such as labels, follow it.
		_, length := rowItemRange(&doc.output.columns[0], doc.row)
		for _, c := range doc.output.columns[1:s.numTokenColumns()] {
			_, n := rowItemRange(&c, doc.row)
			willBeFilled := n == 0 && s.isOptional(c.Name)
			if n != length && !willBeFilled {
				return fault.Optionf("pipeline: %s: column %q has %d values, but the document has %d tokens; "+
					"provide one value per token, or remove the column; "+keep.FillAdvice,
					s.documentName(doc), c.Name, n, length)
			}
		}
		if s.packing.Drop && length > s.packing.Length {
			s.warnDocumentTooLong(doc, length)
			chunk.tooLong++
			chunk.pieces[i].length = 0 // an empty document is not packed
			continue
		}
		if err := s.validateDocumentValues(doc, length); err != nil {
			return err
		}
		// A whole document arrives here with its length still unset. Only the remainder of a document that was
		// partly delivered before a resume already has a length, which must be preserved.
		isWholeDocument := doc.length == 0
		if isWholeDocument {
			chunk.pieces[i].length = length
		}
		chunk.tokens += chunk.pieces[i].length
	}
	return nil
}

// warnDocumentTooLong warns, once per stream, that documents longer than a packed row are being dropped. It cites doc
// and its length as an example.
func (s *Stream) warnDocumentTooLong(doc documentPiece, length int) {
	s.tooLongWarning.Do(func() {
		s.Options.Warn(fmt.Sprintf("%s: dropping documents that exceed the packed length of %d tokens; for example, "+
			"%s has %d tokens", s.name, s.packing.Length, s.documentName(doc), length))
	})
}

// planPackedRows assigns the documents in chunk to fixed-length rows using the packing strategy, and returns the
// segments that make up each row.
func (s *Stream) planPackedRows(chunk *outputChunk) [][]groups.Segment {
	lengths := make([]int, len(chunk.pieces))
	for i, doc := range chunk.pieces {
		lengths[i] = doc.length
	}
	return s.packing.Strategy.Rows(lengths, s.packing.Length)
}

// pack rearranges the chunk's documents into the packed rows described by rows, and shuffles those rows.
func (chunk *outputChunk) pack(rows [][]groups.Segment) {
	documents := chunk.pieces
	chunk.pieces = make([]documentPiece, 0, len(documents)+len(rows))
	shuffledRows := chunk.permutation(len(rows), "packed")
	for _, i := range shuffledRows {
		for _, segment := range rows[i] {
			doc := documents[segment.Document]
			chunk.pieces = append(chunk.pieces, documentPiece{output: doc.output, row: doc.row, offset: doc.offset + segment.Offset, length: segment.Length})
		}
		chunk.rowEnds = append(chunk.rowEnds, len(chunk.pieces))
	}
	chunk.permutation = nil // this function value would keep the input rows in memory
}

// documentName identifies p in messages by its source file and row. If the transform did not report the row, only the
// file is named.
func (s *Stream) documentName(p documentPiece) string {
	if s.Transform == nil {
		return s.rowName(p.output.origins[p.row])
	}
	if input := s.inputIndex(p.output, p.row); input != unknownInput {
		return fmt.Sprintf("the output of transform %s for %s", s.Name, s.rowName(p.output.origins[input]))
	}
	return fmt.Sprintf("an output row of transform %s for file %s", s.Name, s.files.Path(p.output.origins[0].file))
}

// rowItemRange returns the index of the given row's first element in c and the number of elements in the row. A scalar
// counts as one element.
func rowItemRange(c *batch.Column, row int) (first, n int) {
	switch {
	case len(c.Shape) == 0:
		return row, 1
	case c.Shape[0] < 0: // the rows vary in length
		return int(c.Offsets[row]), int(c.Offsets[row+1] - c.Offsets[row])
	}
	return row * c.Shape[0], c.Shape[0]
}
