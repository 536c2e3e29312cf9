package stream

import "fmt"

// This file warns if a selective filter makes the packed rows of a stream contain much padding. It does not affect
// the output.
//
// Documents are packed in chunks, and the last row of each chunk is only partly filled. If the transform drops most
// documents, the chunks are small, and many rows are only partly filled.
//
// The setting FullRows avoids that by merging small chunks, up to a whole pass over the files. It is on unless the user
// has set Streaming.Window, or an older shardfeed version started the run.

const (
	maxPadding     = 0.02 // the fraction of padding above which the user is warned
	largeChunkRows = 50   // in a chunk of this many rows, one partly filled row stays within maxPadding

	minRowsToCheck = 25 // the packed rows needed to judge a pass from only a part of it
)

// paddingMonitor collects packing statistics for one pass over a reader's files, in order to warn when a filter causes
// excessive padding.
type paddingMonitor struct {
	lane            *lane
	fromStartOfPass bool // false if counting began midway through the pass, as after a resume

	inputRows, documents int // the rows that the transform received, and those that it returned
	chunks, packedRows   int
	tokens               int
}

// countDocuments adds chunk's input rows and output documents to the statistics. It must be called before chunk is
// packed.
func (m *paddingMonitor) countDocuments(chunk *outputChunk) {
	if chunk.InBacklog() { // rows left over from before a resume are not typical of the data
		return
	}
	m.inputRows += chunk.inputRows
	m.documents += len(chunk.pieces)
}

// countPackedRows adds the row and token counts of one packed chunk to the statistics.
func (m *paddingMonitor) countPackedRows(rows, tokens int) {
	if rows > 0 {
		m.chunks++
	}
	m.packedRows += rows
	m.tokens += tokens
}

// checkPartialPass warns about excessive padding partway through a pass over the files, once there are enough rows to
// judge. It does nothing if Order.FullRows is set: documents then accumulate until they pack well, so only a whole pass
// can be too small.
func (m *paddingMonitor) checkPartialPass() {
	if m.lane.set.FullRows { // chunks are merged, so only a whole pass can be too small
		return
	}
	if m.packedRows >= minRowsToCheck {
		m.check()
	}
}

// endPass checks for excessive padding at the end of a pass over the files and resets the statistics.
func (m *paddingMonitor) endPass() {
	if m.fromStartOfPass {
		m.check()
	} else {
		m.checkPartialPass()
	}
	*m = paddingMonitor{lane: m.lane, fromStartOfPass: true}
}

// check warns, once per stream, if a filter has caused too much padding.
func (m *paddingMonitor) check() {
	s := m.lane.stream
	padding := s.paddingFraction(m.tokens, m.packedRows) // a fraction from 0 to 1
	chunksAreSmall := m.packedRows < largeChunkRows*m.chunks
	dropsMostRows := 2*m.documents < m.inputRows
	causedByFilter := chunksAreSmall && dropsMostRows
	if padding <= maxPadding || !causedByFilter {
		return
	}
	s.paddingWarning.Do(func() {
		s.Options.Warn(fmt.Sprintf("%s: the transform returned only %d documents for %d input rows, "+
			"so the packed rows are %.0f%% padding and this stream contributes fewer tokens than intended; %s",
			s.name, m.documents, m.inputRows, 100*padding, m.advice()))
	})
}

func (m *paddingMonitor) advice() string {
	switch {
	case m.lane.set.FullRows:
		return "reduce Streaming.Lanes, use more data, or filter the dataset in advance with shardfeed.write"
	case m.lane.stream.Window > 0:
		return "start a new run with Streaming.Window increased or unset"
	}
	return "start a new run to reduce the padding, because this run keeps the packing behavior of the older " +
		"shardfeed version that started it"
}
