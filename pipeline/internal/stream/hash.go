package stream

import (
	"encoding/binary"
	"hash/crc32"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// hash returns the checksum that a bookmark stores to detect a changed section. It covers the seeds of the
// stored rows, and the values of the results. It leaves out floats, which other processors may round
// differently. Its lowest two bits are the result of rowKind.
func (s *Stream) hash(results []*result) int {
	h := crc32.New(castagnoli)
	var numbers []byte
	for _, r := range results {
		numbers = binary.LittleEndian.AppendUint64(numbers[:0], uint64(r.rows()))
		for _, o := range r.origins {
			numbers = binary.LittleEndian.AppendUint64(numbers, o.seed)
		}
		h.Write(numbers)
		if r.rows() == 0 {
			continue
		}
		for _, c := range s.hashedColumns(r) {
			h.Write(batch.Values("", c.Offsets).Data)
			// The types from Float16 on are the floats.
			if c.Type < batch.Float16 {
				h.Write(c.Data)
			}
		}
	}
	return int(h.Sum32())/bookmark.RowKinds*bookmark.RowKinds + s.rowKind()
}

// hashedColumns returns the columns of a result that hashes and fingerprints use. It excludes kept
// columns, because they are large, and may have pixels that another decoder rounds differently.
func (s *Stream) hashedColumns(r *result) []batch.Column {
	switch {
	case s.Opaque():
		// Column 0 has the encoded rows, which only the transform's process can decode.
		// Column 1 has a digest of each row, which is the same in every process.
		return r.columns[1:]
	case s.packing != nil:
		// The columns from AddOptional are excluded too, so that older bookmarks stay valid: see optional.go.
		return r.columns[:s.tokenColumns()-s.added]
	case s.Transform == nil && s.Traits().Moves != nil:
		r.unmoving.Do(func() { r.unmoved = s.unmoved(r.columns) })
		return r.unmoved
	}
	return r.columns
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

// fingerprintOf hashes one document, so that it can be recognized after a change: see [bookmark.Unit]. It
// covers the same values as Stream.hash.
func (s *Stream) fingerprintOf(r *result, row int) (sum uint32) {
	for _, c := range s.hashedColumns(r) {
		if c.Type >= batch.Float16 {
			continue
		}
		values := c.Row(row)
		if s.Foreign && s.packing != nil && c.Type.Size() != 4 { // the integer width may differ between calls
			values = batch.Values("", batch.Append(make([]int32, 0, len(values.Data)/values.Type.Size()), values))
		}
		sum = crc32.Update(sum, castagnoli, values.Data)
	}
	// A cursor may keep only the lowest bits. A CRC is linear, so without scrambling, those could be equal for
	// all similar documents.
	return uint32(scramble(uint64(sum)))
}
