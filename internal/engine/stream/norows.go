package stream

import (
	"fmt"

	"github.com/shardfeed/shardfeed/internal/base/fault"
)

// This file reports a stream that produces no rows, usually because its transform filters out all of them.

// droppedRowsThreshold is the number of consecutive rows that a filter may drop before it is suspected of dropping
// everything.
const droppedRowsThreshold = 1_000_000

// emptyOutputMonitor detects a transform that drops every row, so that a stream does not loop over its files forever
// without producing output.
type emptyOutputMonitor struct {
	lane               *lane
	lastPassWithOutput int // the last pass that produced a row; initially the starting pass
	droppedRows        int // the number of input rows read since the last output row
}

// check records whether chunk contains any output. It warns after droppedRowsThreshold consecutive input rows produce
// none, and returns an error once all of the stream's files have been read without output.
func (m *emptyOutputMonitor) check(chunk *outputChunk) error {
	stream := m.lane.stream
	hasOutput := len(chunk.pieces) > 0
	if stream.Packed() && chunk.tokens == 0 { // empty documents fill no packed row
		hasOutput = false
	}
	// A backlog contains the input rows left over from before a resume. It is normal for the transform to drop all of
	// them, so a chunk of the backlog counts as progress too.
	if hasOutput || chunk.InBacklog() {
		m.lastPassWithOutput = chunk.Pass
		m.droppedRows = 0
		return nil
	}
	// Files rotate among the lanes with each pass, so this lane has seen them all only after maxEmptyPasses passes.
	if chunk.Pass > m.lastPassWithOutput+m.lane.set.maxEmptyPasses() {
		return stream.noRowsError("the input files")
	}
	alreadyWarned := m.droppedRows >= droppedRowsThreshold
	m.droppedRows += chunk.inputRows
	if m.droppedRows >= droppedRowsThreshold && !alreadyWarned {
		stream.Options.Warn(fmt.Sprintf("%s: loading is stalled because %d consecutive input rows produced no output "+
			"(now reading file %s); exclude files whose rows are all filtered out", stream.name, droppedRowsThreshold, chunk.file))
	}
	return nil
}

// noRowsError returns the error for a stream that produces no rows. input describes what was read, such as "the
// input files".
func (s *Stream) noRowsError(input string) error {
	streamName, transformName := s.name, s.Name
	dropsLong := s.Packed() && s.packing.Drop
	hasSeenTokens := s.columns != nil // a packed stream learns its columns from the first document with tokens
	switch {
	case dropsLong && hasSeenTokens:
		advice := "increase the packed length"
		if len(s.packing.Keep) == 0 { // a document with values in kept columns cannot be split
			advice += ", or unset Packing.TooLong to keep long documents"
		}
		return fault.Optionf("pipeline: stream %s has nothing to pack: every document in %s is empty or longer than %d tokens; %s",
			streamName, input, s.packing.Length, advice)
	case s.Transform == nil: // then only packing can have dropped the rows
		return fault.Optionf("pipeline: stream %s has no tokens to pack in %s; check that the token column is not empty",
			streamName, input)
	case s.Packed():
		return fault.Optionf("pipeline: %s: transform %s returned no tokens for %s; "+
			"check whether the transform filters out every row", streamName, transformName, input)
	}
	return fault.Optionf("pipeline: %s: transform %s dropped every row of %s; check its filter condition", streamName, transformName, input)
}
