package mapped

import (
	"math/bits"

	"github.com/shardfeed/shardfeed/internal/storage/format/cpucache"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
)

// This file replaces the nulls of packed columns while rows are gathered. A look at each column's validity bitmap would
// cost a cache miss for each value, so the bitmaps are transposed once, and a row needs only one look.

// nullMatrix has one bit for each row and each of a record's nullColumns, which is set if the value has a null.
type nullMatrix struct {
	bits   []byte
	stride int // bytes per row
}

func (m *nullMatrix) row(i int) []byte { return m.bits[i*m.stride:][:m.stride] }

// nullMatrix returns the record's nullMatrix, and builds it on first use. columns describes r.values.
func (r *record) nullMatrix(columns []ipcfile.Column) *nullMatrix {
	if m := r.nulls.Load(); m != nil {
		return m
	}
	rows, stride := r.end-r.first, (len(r.nullColumns)+7)/8
	m := &nullMatrix{make([]byte, rows*stride), stride}
	for i, k := range r.nullColumns {
		r.values[k].MarkNullRows(m.bits[i/8:], stride, 1<<(i%8), rows, columns[k].Field.Values())
	}
	r.nulls.Store(m) // concurrent readers build equal matrices
	return m
}

// fillNulls replaces the nulls of packed columns in the converted rows, which are rowBytes apart in data.
func (r *batchReader) fillNulls(data []byte, rowBytes int, rows []rowToConvert) {
	for _, loc := range rows {
		if loc.record.nullColumns != nil {
			cpucache.Prefetch(loc.record.nullMatrix(r.columns).row(loc.row))
		}
	}
	for i, loc := range rows {
		if loc.record.nullColumns == nil {
			continue
		}
		for n, nulls := range loc.record.nullMatrix(r.columns).row(loc.row) {
			for ; nulls != 0; nulls &= nulls - 1 {
				k := loc.record.nullColumns[8*n+bits.TrailingZeros8(nulls)]
				value, c := data[i*rowBytes+r.gather.offsets[k]:], &r.columns[k]
				if len(c.Field.Shape) == 0 {
					copy(value, c.Fill)
				} else {
					size := c.Field.RowBytes()
					loc.record.values[k].ReplaceNulls(value[:size], loc.row, size)
				}
			}
		}
	}
}
