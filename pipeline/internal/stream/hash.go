package stream

import (
	"encoding/binary"
	"hash/crc32"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// hash returns a checksum of the seeds of the stored rows and of the results. It leaves out floats,
// which other processors may round differently. Its lowest two bits are the result of form.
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
			if c.Type < batch.Float16 {
				h.Write(c.Data)
			}
		}
	}
	return int(h.Sum32())/bookmark.RowKinds*bookmark.RowKinds + s.form()
}

// hashedColumns returns the columns of a result that a hash covers, apart from their floats. Kept columns are
// large, and may have pixels that another decoder rounds differently.
func (s *Stream) hashedColumns(r *result) []batch.Column {
	switch {
	case s.Opaque():
		return r.columns[1:]
	case s.packing != nil:
		return r.columns[:s.tokenColumns()-s.added]
	}
	return r.columns
}

func (s *Stream) form() int {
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

// fingerprintOf returns a CRC-32C of the values of a document that Stream.hash covers.
func (s *Stream) fingerprintOf(r *result, row int) (sum uint32) {
	for _, c := range s.hashedColumns(r) {
		if c.Type >= batch.Float16 {
			continue
		}
		values := c.Row(row)
		if s.Foreign && s.packing != nil && c.Type.Size() != 4 { // each call chooses its own width
			values = batch.Values("", batch.Append(make([]int32, 0, len(values.Data)/values.Type.Size()), values))
		}
		sum = crc32.Update(sum, castagnoli, values.Data)
	}
	// A CRC is linear, so that a few of its bits might agree in all documents that are alike.
	return uint32(scramble(uint64(sum)))
}
