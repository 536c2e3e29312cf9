package view

import (
	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/value"
)

// This file marks the boundaries between the segments of a packed batch, so that the model treats each one as a
// separate sequence. A segment is all or part of a document, or the padding at the end of a row.

// markBoundaries marks where each sequence begins in the packed batch b. It restarts the position IDs at 0, excludes
// each sequence's first label from the loss, and fills the columns for variable-length attention, such as
// cu_seq_lens_q.
func (p *packer) markBoundaries(b *batch.Batch, segments []segment) {
	segments = joinSequences(segments)
	column := func(i int) batch.Column { return b.Layout.At(b.Slab, i) }
	maxLength := writePositions(batch.View[int64](column(positionsColumn)), segments)
	boundaries, rowOffsets := segmentBoundaries(segments, len(b.Samples), p.set.packing.Length)

	labelValues := batch.View[int64](column(labelsColumn))
	for _, start := range boundaries[:len(segments)] {
		labelValues[start] = ignoredLabel // the model would otherwise learn to predict it from the previous segment
	}

	// The boundary columns lie between the per-token columns and the columns of Packing.Keep.
	firstBoundaryColumn := len(p.padValues) // p.padValues has one entry for each per-token column
	firstKeptColumn := len(p.Columns) - len(p.keptNames)
	for i := firstBoundaryColumn; i < firstKeptColumn; i++ {
		switch c := column(i); {
		case c.Name == sequenceIndex:
			writeSequenceIndices(batch.View[int32](c), boundaries)
		case c.Ragged(): // cu_seq_lens_q and cu_seq_lens_k
			copy(c.Offsets, rowOffsets)
			copy(batch.View[int32](c), boundaries)
		default: // max_length_q and max_length_k
			fillWith(c.Data, value.EncodeNumber(batch.Int32, float64(maxLength)))
		}
	}
}

// countSequences returns the number of sequences in segments, including the padding at the ends of rows.
func countSequences(segments []segment) (n int) {
	for _, s := range segments {
		if !s.continues {
			n++
		}
	}
	return n
}

// joinSequences returns segments in which each sequence is one segment, even if padding has divided it in its document.
// Only the lengths of the result are meaningful.
func joinSequences(segments []segment) []segment {
	if countSequences(segments) == len(segments) {
		return segments
	}
	var sequences []segment
	for _, s := range segments {
		if s.continues {
			sequences[len(sequences)-1].length += s.length
		} else {
			sequences = append(sequences, s)
		}
	}
	return sequences
}

// writePositions fills positions with position IDs that restart at 0 in each segment. It returns the length of the
// longest segment.
func writePositions(positions []int64, segments []segment) (maxLength int) {
	var longest []int64 // the positions of the longest segment so far; copying them is faster than counting
	start := 0
	for _, s := range segments {
		current := positions[start:][:s.length]
		copied := copy(current, longest)
		for k := copied; k < len(current); k++ {
			current[k] = int64(k)
		}
		if len(current) > len(longest) {
			longest = current
		}
		start += s.length
	}
	return len(longest)
}

// segmentBoundaries returns the values of cu_seq_lens: 0, and then the end of each segment within the batch. That
// list is stored as a ragged column, and rowOffsets divides it among the rows.
//
// For example, take two rows of 8 tokens, with segments of length [3, 5] and [8]. The boundaries are [0, 3, 8, 16].
// They are stored as the rows [0, 3, 8] and [16], so rowOffsets is [0, 3, 4].
func segmentBoundaries(segments []segment, rows, rowLength int) (boundaries, rowOffsets []int32) {
	boundaries = make([]int32, 1, len(segments)+1)
	rowOffsets = make([]int32, rows+1)
	start := 0
	for _, s := range segments {
		boundaries = append(boundaries, int32(start+s.length))
		row := start / rowLength
		rowOffsets[row+1] = int32(len(boundaries)) // the row's last segment sets the final value
		start += s.length
	}
	return boundaries, rowOffsets
}

// writeSequenceIndices sets dst[i] to the index of the sequence that contains token i. For example, the boundaries
// [0, 2, 5] yield [0, 0, 1, 1, 1].
func writeSequenceIndices(dst, boundaries []int32) {
	for i, end := range boundaries[1:] {
		for token := boundaries[i]; token < end; token++ {
			dst[token] = int32(i)
		}
	}
}
