package mapped

import (
	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format/strips"
)

// sourceRows holds the addresses of a group of rows that are copied into a batch together.
type sourceRows struct {
	rows      int
	segments  [][]strips.Row // segments[i][k] is the address of byte range i of row k
	toConvert []rowToConvert
}

// rowToConvert identifies a row that must be converted before it is copied into a batch, for example to replace
// nulls.
type rowToConvert struct {
	rowLocation
	index int // the row's position in sourceRows
}

// reset prepares s for a new group with the given number of rows and of segments (contiguous byte ranges) per row.
func (s *sourceRows) reset(segments, rows int) {
	s.rows, s.toConvert = rows, s.toConvert[:0]
	for len(s.segments) < segments {
		s.segments = append(s.segments, make([]strips.Row, rowsPerGroup))
	}
}

// clearPointers drops all references to the mapped files, but keeps the slices for reuse.
func (s *sourceRows) clearPointers() {
	clear(s.toConvert[:cap(s.toConvert)])
	for _, rows := range s.segments {
		clear(rows)
	}
}

// gatherRows copies the given samples into the batch columns in s.targets. It handles packed (row-interleaved)
// columns and columns that are combined into matrices. Rows are copied in groups, and each group is prefetched while
// the previous one is copied.
func (r *batchReader) gatherRows(s *scratch, samples []int) error {
	g := r.gather
	r.rowLocation, s.files, s.seen = rowLocation{}, s.files[:0], [seenFiles]uint32{}
	groupSize := min(rowsPerGroup, max(64, gatherBytes/g.size&^15)) // a multiple of 16, to fill whole cache lines
	if g.size > pageSize {
		groupSize = 16
	}
	bypass := len(samples)*g.size >= minBypassBytes
	if bypass {
		defer strips.Fence()
	}
	current, next := &s.sources[0], &s.sources[1]
	if err := r.locateRows(s, current, samples[:min(groupSize, len(samples))]); err != nil {
		return err
	}
	for i := range g.segments {
		strips.Prefetch(current.segments[i][:current.rows], g.segments[i].size)
	}
	for first := 0; current.rows > 0; current, next = next, current {
		remaining := samples[first+current.rows:]
		if err := r.locateRows(s, next, remaining[:min(groupSize, len(remaining))]); err != nil {
			return err
		}
		r.convertRows(s, current)
		for i := range g.ops {
			m := &g.ops[i]
			ahead := strips.Ahead{
				Rows: next.segments[m.segment][next.rows*m.prefetchBegin/rowsPerGroup : next.rows*m.prefetchEnd/rowsPerGroup],
				Size: g.segments[m.segment].size,
			}
			r.runCopyOp(m, s.targets, first, current.segments[m.segment][:current.rows], bypass, ahead)
		}
		first += current.rows
	}
	for _, last := range s.files {
		if err := r.checkFileIntact(last); err != nil {
			return err
		}
	}
	r.rowLocation = rowLocation{}
	return nil
}

// seenFiles is the size of the hash table that keeps most duplicates out of scratch.files.
const seenFiles = 32

// locateRows stores the memory addresses of the given samples in dst, and records their files in s.
func (r *batchReader) locateRows(s *scratch, dst *sourceRows, samples []int) error {
	segments := r.gather.segments
	dst.reset(len(segments), len(samples))
	if len(segments) == 1 && segments[0].isPacked && r.space == nil {
		return r.locatePackedRows(s, dst, samples)
	}
	for k, sample := range samples {
		var at rowLocation
		if err := r.locateSample(sample, &at); err != nil {
			return err
		}
		s.trackRow(dst, at, k)
		for i := range segments {
			dst.segments[i][k] = strips.At(segments[i].storedBytes(&at))
		}
	}
	return nil
}

// locatePackedRows is the fast path of locateRows, for when each row is one contiguous byte range and all files stay
// mapped.
func (r *batchReader) locatePackedRows(s *scratch, dst *sourceRows, samples []int) error {
	t, p, rows := r.Table, &r.gather.segments[0], dst.segments[0][:len(samples)]
	n, stride, begin := uint(r.rows), p.stride, p.begin
	if p.copyData != nil {
		first := strips.At(p.copyData[begin:])
		for k, sample := range samples {
			if uint(sample) >= n {
				return r.outOfRangeError(sample)
			}
			rows[k] = first.Add(sample * stride)
		}
		return nil
	}
	for k, sample := range samples {
		if uint(sample) >= n {
			return r.outOfRangeError(sample)
		}
		subtableStart := 0
		if r.subtables != nil {
			subtable := r.subtables.ForRow(sample)
			t, subtableStart, sample = subtable.Table, subtable.First, sample-subtable.First
		}
		rec := &t.records[t.findRecord(sample)]
		rows[k] = rec.packedRows.Add((sample-rec.first)*stride + begin)
		if rec.needsConversion || s.seen[rec.fileID%seenFiles] != rec.fileID {
			s.trackRow(dst, rowLocation{rec, subtableStart, sample - rec.first}, k)
		}
	}
	return nil
}

// trackRow records the file that contains the row at loc, so that it can later be checked for truncation. If the row
// needs conversion, trackRow also adds it to dst.toConvert. k is the row's index in dst.
func (s *scratch) trackRow(dst *sourceRows, loc rowLocation, k int) {
	if last := &s.seen[loc.record.fileID%seenFiles]; *last != loc.record.fileID {
		*last = loc.record.fileID
		s.files = append(s.files, loc)
	}
	if loc.record.needsConversion {
		dst.toConvert = append(dst.toConvert, rowToConvert{loc, k})
	}
}

// storedBytes returns the unconverted bytes of this segment for the row at loc, without copying them.
func (p *rowSegment) storedBytes(loc *rowLocation) []byte {
	begin := loc.row*p.stride + p.begin
	if p.copyData != nil {
		return p.copyData[loc.record.first*p.stride+begin:][:p.size]
	}
	if p.isPacked {
		return loc.record.packedRows.Bytes(begin, p.size)
	}
	v := &loc.record.values[p.column]
	if v.Conversion != nil {
		return v.StoredBytes(loc.row, loc.row+1, p.stride)
	}
	return v.Data[begin : begin+p.size]
}

// convertRows copies each row in src.toConvert to scratch memory, expanding booleans and replacing nulls. It then
// updates src to point to the converted copies.
func (r *batchReader) convertRows(s *scratch, src *sourceRows) {
	if len(src.toConvert) == 0 {
		return
	}
	g := r.gather
	words := (g.size + wordSize - 1) / wordSize
	if n := len(src.toConvert) * words; n > len(s.rows) {
		s.rows = make([]uint64, n)
	}
	data, rowBytes := batch.Values("", s.rows).Data, words*wordSize // aligned for all types
	for k, a := range src.toConvert {
		row := data[k*rowBytes:][:rowBytes]
		for i := range g.segments {
			p := &g.segments[i]
			if v := &a.record.values[p.column]; !p.isPacked && v.Conversion != nil { // the packed rows need no conversion
				v.Copy(row[p.concatOffset:], a.row, a.row+1, p.stride)
			} else {
				copy(row[p.concatOffset:], p.storedBytes(&a.rowLocation))
			}
			src.segments[i][a.index] = strips.At(row[p.concatOffset:])
		}
	}
	r.fillNulls(data, rowBytes, src.toConvert)
}

// runCopyOp applies op to the source rows, writing to the batch columns in targets starting at row index first. It
// prefetches the rows in ahead as it copies. If bypass is set, the writes may bypass the CPU caches.
func (r *batchReader) runCopyOp(op *copyOp, targets []target, first int, rows []strips.Row, bypass bool, ahead strips.Ahead) {
	column := func(field int) (data []byte, size int) {
		size = r.sizes[field]
		return targets[field].Data[first*size : (first+len(rows))*size], size
	}
	if n := len(op.fields); n > 1 {
		var columns [strips.Size / 4][]byte
		for i, field := range op.fields {
			columns[i], _ = column(field)
		}
		strips.Split(columns[:n], rows, op.srcOffset, r.sizes[op.fields[0]], bypass, ahead)
		return
	}
	dst, size := column(op.fields[0])
	if op.typ == 0 {
		strips.Copy(dst[op.dstOffset:], size, rows, op.srcOffset, op.size, ahead)
		return
	}
	floats := batch.View[float32](batch.Column{Field: batch.Field{Type: batch.Float32}, Data: dst})
	strips.Floats(floats[op.dstOffset/4:], size/4, rows, op.srcOffset, op.size, op.typ, ahead)
}
