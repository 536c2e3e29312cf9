package stream

import (
	"encoding/binary"
	"hash/crc32"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine/bookmark"
)

// This file hashes the output of the transform. A saved position (a bookmark) stores the hash of the current chunk of
// rows, so that a resumed run can detect that the transform or the data has changed.
//
// A hash has 32 bits. The lowest two store one of four kinds of rows, such as bookmark.PackedRows. bookmark.NumRowKinds
// is 4, so hash%bookmark.NumRowKinds is the kind.

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// hashOutputs returns a checksum of outputs, used on resume to detect a changed transform or file. It covers the output
// values and the input rows' random seeds, which identify those rows. Floating-point values are excluded because
// rounding can differ between processors.
func (s *Stream) hashOutputs(outputs []*transformOutput) int {
	h := crc32.New(castagnoli)
	var header []byte // the output's number of rows, and the seeds of its input rows
	for _, r := range outputs {
		header = binary.LittleEndian.AppendUint64(header[:0], uint64(r.rows()))
		for _, o := range r.origins {
			header = binary.LittleEndian.AppendUint64(header, o.seed)
		}
		h.Write(header)
		if r.rows() == 0 {
			continue
		}
		for _, c := range s.hashedColumns(r) {
			h.Write(batch.Values("", c.Offsets).Data) // the boundaries of the rows, as bytes
			if !isFloat(c) {
				h.Write(c.Data)
			}
		}
	}
	return withRowKind(h.Sum32(), s.rowKind())
}

func isFloat(c batch.Column) bool { return c.Type >= batch.Float16 } // the float types come last

// combineHashes returns the checksum for two merged chunks of rows, given the 32-bit checksum of each.
func combineHashes(first, second int) int {
	both := binary.LittleEndian.AppendUint64(nil, uint64(first)<<32|uint64(second))
	kind := first % bookmark.NumRowKinds
	return withRowKind(crc32.Checksum(both, castagnoli), kind)
}

// addToHash mixes n into a 32-bit checksum, preserving the two low bits, which hold a type tag.
func addToHash(hash, n int) int { return (hash + n*bookmark.NumRowKinds) % (1 << 32) }

// withRowKind returns checksum with its two low bits replaced by kind, a tag such as bookmark.PackedRows.
func withRowKind(checksum uint32, kind int) int {
	lowBits := int(checksum) % bookmark.NumRowKinds
	return int(checksum) - lowBits + kind
}

// hashedColumns returns the columns of output that contribute to the checksums stored in checkpoints. This is usually
// all of them.
func (s *Stream) hashedColumns(output *transformOutput) []batch.Column {
	switch {
	case s.Opaque():
		// The transform runs in another process, and returns two columns: the rows in its own encoding, and a digest
		// of each row. Use the digest, which is the same in every process.
		return output.columns[1:]
	case s.packing != nil:
		// The columns are in this order, and only the first group is hashed:
		//  1. Per-token columns that the stream's first documents had.
		//  2. Per-token columns that appeared late. Saved hashes exclude them.
		//  3. The columns of Packing.Keep. They are large, and may have pixels that another decoder rounds differently.
		return output.columns[:s.numTokenColumns()-s.numLateColumns]
	case s.Transform == nil && s.Traits().Moves != nil:
		// The reader has reordered the columns, so restore the hash order: see hashorder.go.
		output.hashOrderOnce.Do(func() { output.hashOrder = s.restoreHashOrder(output.columns) })
		return output.hashOrder
	}
	return output.columns
}

// rowKind returns the tag, such as bookmark.PackedRows, that indicates whether the stream's rows are transformed,
// packed or unmodified.
func (s *Stream) rowKind() int {
	switch {
	case s.Transform != nil:
		return bookmark.TransformedRows
	case s.packing != nil:
		return bookmark.PackedRows
	case s.Options.Whole:
		return bookmark.StoredWholeRows
	}
	return bookmark.StoredRows
}

// hashDocument hashes the document in the given row of output, so that it can be recognized after resuming with a
// different transform. Like hashOutputs, it ignores floating-point columns.
func (s *Stream) hashDocument(output *transformOutput, row int) (sum uint32) {
	for _, c := range s.hashedColumns(output) {
		if isFloat(c) {
			continue
		}
		values := c.Row(row)
		// An out-of-process (Python) transform may return its tokens with a different integer width from each call, so
		// convert them to 4 bytes each.
		widthMayVary := s.Foreign && s.packing != nil
		if widthMayVary && c.Type.Size() != 4 {
			buffer := make([]int32, 0, len(values.Data)/values.Type.Size())
			values = batch.Values("", batch.Append(buffer, values))
		}
		sum = crc32.Update(sum, castagnoli, values.Data)
	}
	// A checkpoint may keep only the lowest bits of a fingerprint. In a plain CRC, similar documents could all have the
	// same lowest bits, so scramble it.
	return uint32(scramble(uint64(sum)))
}
