package stream

import (
	"slices"

	"github.com/shardfeed/shardfeed/internal/engine/bookmark"
)

// This file traces the documents that the user's transform returns back to its input rows, so that a checkpoint can
// list the input rows that still have undelivered documents.

// provenance records which input rows produced the documents returned by one call of the transform, so that a
// checkpoint can list the inputs that are not fully delivered to training.
type provenance struct {
	windowIndex int // the input rows' window (rows that are shuffled together), as an index into outputChunk.windows

	// wasPartlyDelivered indicates that some output of the input rows was delivered before the run resumed with a
	// changed stream (for example, a new transform).
	wasPartlyDelivered bool
	// isUntraced indicates that the input rows must be tracked together, because a document may be from any of them.
	isUntraced bool
	// siblings maps the index of each input row that produced several documents to their rows in the output. If input 0
	// produced rows 0 and 1, and input 1 produced row 2, it is {0: [0, 1]}.
	siblings map[int][]int
}

// groupByInput records in output.siblings which documents came from the same input row. If any document's input row is
// unknown, it sets output.isUntraced instead.
func (s *Stream) groupByInput(output *transformOutput) {
	if s.Transform == nil { // each input row is exactly one document
		return
	}
	firstDocument := slices.Repeat([]int{-1}, len(output.origins)) // for each input row; -1 until it has one
	for row := range output.rows() {
		input := s.inputIndex(output, row)
		switch {
		case input == unknownInput:
			output.isUntraced = true
			return
		case firstDocument[input] < 0:
			firstDocument[input] = row
		case output.siblings[input] == nil: // the input's second document
			if output.siblings == nil {
				output.siblings = map[int][]int{}
			}
			output.siblings[input] = []int{firstDocument[input], row}
		default:
			output.siblings[input] = append(output.siblings[input], row)
		}
	}
}

// inputRef identifies the input row from which the transform produced a document.
type inputRef struct {
	output *transformOutput
	index  int // an index into output.origins, or unknownInput for all input rows of the call
}

// traceInput returns the input row that produced p. If the row is unknown, the result refers to the whole input batch.
func (s *Stream) traceInput(p documentPiece) inputRef {
	if p.output.isUntraced {
		return inputRef{p.output, unknownInput}
	}
	return inputRef{p.output, s.inputIndex(p.output, p.row)}
}

// hasOneDocument reports whether the input is a single row that produced a single document.
func (in inputRef) hasOneDocument() bool {
	return in.index != unknownInput && in.output.siblings[in.index] == nil
}

// documentIndex returns a document's index among those produced by this input. row is the document's index in the
// transform's full output.
func (in inputRef) documentIndex(row int) int {
	if in.index == unknownInput {
		return row
	}
	i, _ := slices.BinarySearch(in.output.siblings[in.index], row) // 0 if the document has no siblings
	return i
}

// checkpointEntry returns the record that lets a resumed run recognize an input row's documents: the row's position in
// the shuffled order and a hash of each document. If the row produced only one document, documentRow must be its index
// in the transform's output.
func (s *Stream) checkpointEntry(in inputRef, documentRow int) bookmark.PartialInput {
	r := in.output
	var inputRows []rowOrigin
	var documentRows []int
	switch {
	case in.index == unknownInput:
		inputRows, documentRows = r.origins, slices.Collect(bookmark.RangeSet(0, r.rows()).All())
	case in.hasOneDocument():
		inputRows, documentRows = r.origins[in.index:in.index+1], []int{documentRow}
	default:
		inputRows, documentRows = r.origins[in.index:in.index+1], r.siblings[in.index]
	}
	described := bookmark.PartialInput{Bits: bookmark.FullFingerprintBits} // the fingerprints are not truncated
	for _, o := range inputRows {
		described.Positions = bookmark.AppendRange(described.Positions, o.position, o.position+1)
	}
	for _, row := range documentRows {
		described.Fingerprints = append(described.Fingerprints, s.hashDocument(r, row))
	}
	return described
}
