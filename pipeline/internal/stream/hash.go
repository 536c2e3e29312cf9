package stream

import (
	"encoding/binary"
	"hash/crc32"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
)

// This file hashes the output of the transform. A saved position (a bookmark) stores the hash of the current
// chunk of rows (a section), so that a resumed run can detect that the transform or the data has changed.
//
// A hash has 32 bits. The lowest two store one of four kinds of rows, such as bookmark.PackedRows. bookmark.RowKinds
// is 4, so hash%bookmark.RowKinds is the kind.

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// hashOutputs returns the checksum of a section, given the result of each call of the transform. It covers the random
// seeds of the input rows, which identify those rows, and the output values. It omits floats, which other
// processors may round differently.
func (s *Stream) hashOutputs(outputs []*transformOutput) int {
	h := crc32.New(castagnoli)
	var header []byte // a result's number of rows, and the seeds of its input rows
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

// combineHashes returns the hash of two merged sections, given their 32-bit hashes.
func combineHashes(first, second int) int {
	both := binary.LittleEndian.AppendUint64(nil, uint64(first)<<32|uint64(second))
	kind := first % bookmark.RowKinds
	return withRowKind(crc32.Checksum(both, castagnoli), kind)
}

// addToHash returns a 32-bit hash that also depends on n. It adds a multiple of 4, which preserves the kind.
func addToHash(hash, n int) int { return (hash + n*bookmark.RowKinds) % (1 << 32) }

// withRowKind replaces the lowest two bits of a checksum with kind, a result of rowKind.
func withRowKind(checksum uint32, kind int) int {
	lowBits := int(checksum) % bookmark.RowKinds
	return int(checksum) - lowBits + kind
}

// hashedColumns returns the columns of a result that are hashed, which is usually all of them.
func (s *Stream) hashedColumns(output *transformOutput) []batch.Column {
	switch {
	case s.Opaque():
		// The transform runs in another process, and returns two columns: the rows in its own encoding, and a digest
		// of each row. Use the digest, which is the same in every process.
		return output.columns[1:]
	case s.packing != nil:
		// The columns are in this order, and only the first group is hashed:
		//  1. Per-token columns that the stream's first documents had.
		//  2. Per-token columns that appeared late. Earlier releases dropped them, so saved hashes exclude them.
		//  3. The columns of Packing.Keep. They are large, and may have pixels that another decoder rounds differently.
		return output.columns[:s.numTokenColumns()-s.numLateColumns]
	case s.Transform == nil && s.Traits().Moves != nil:
		// The reader has reordered the columns, but hashes use the order in the file: see moved.go.
		output.storedOrderOnce.Do(func() { output.storedOrder = s.restoreStoredOrder(output.columns) })
		return output.storedOrder
	}
	return output.columns
}

// rowKind returns the kind of rows that the stream makes.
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

// hashDocument hashes one document, so that it can be recognized after a change: see [bookmark.PartialInput]. Like
// Stream.hash, it omits floats.
func (s *Stream) hashDocument(output *transformOutput, row int) (sum uint32) {
	for _, c := range s.hashedColumns(output) {
		if isFloat(c) {
			continue
		}
		values := c.Row(row)
		// A Foreign (Python) transform may return its tokens with a different integer width from each call, so
		// convert them to 4 bytes each.
		widthMayVary := s.Foreign && s.packing != nil
		if widthMayVary && c.Type.Size() != 4 {
			buffer := make([]int32, 0, len(values.Data)/values.Type.Size())
			values = batch.Values("", batch.Append(buffer, values))
		}
		sum = crc32.Update(sum, castagnoli, values.Data)
	}
	// A saved state may keep only the lowest bits of a fingerprint. In a plain CRC, similar documents could all have
	// the same lowest bits, so scramble it.
	return uint32(scramble(uint64(sum)))
}
