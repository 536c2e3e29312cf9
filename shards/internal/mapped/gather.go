package mapped

import (
	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/internal/strips"
)

// sourceRows holds the addresses of a group of rows that are copied into a batch together.
type sourceRows struct {
	rows      int
	pieces    [][]strips.Row // segments[i][k] is the address of byte range i of row k
	irregular []irregularRow
}

// rowToConvert identifies a row that must be converted before it is copied into a batch, for example to replace
// nulls.
type irregularRow struct {
	rowLocation
	i int // the row's position in sourceRows
}

// reset prepares s for a new group with the given number of rows and of segments (contiguous byte ranges) per row.
func (s *sourceRows) reset(pieces, rows int) {
	s.rows, s.irregular = rows, s.irregular[:0]
	for len(s.pieces) < pieces {
		s.pieces = append(s.pieces, make([]strips.Row, rowsAtOnce))
	}
}

// clearPointers drops all references to the mapped files, but keeps the slices for reuse.
func (s *sourceRows) free() {
	clear(s.irregular[:cap(s.irregular)])
	for _, rows := range s.pieces {
		clear(rows)
	}
}

// gatherRows copies the given samples into the batch columns in s.targets. It handles packed (row-interleaved)
// columns and columns that are combined into matrices. Rows are copied in groups, and each group is prefetched while
// the previous one is copied.
func (r *reader) gatherRows(s *scratch, samples []int) error {
	g := r.gather
	r.rowLocation, s.files, s.seen = rowLocation{}, s.files[:0], [seenFiles]uint32{}
	most := min(rowsAtOnce, max(64, gatherBytes/g.size&^15)) // a multiple of 16, to fill whole cache lines
	if g.size > page {
		most = 16
	}
	bypass := len(samples)*g.size >= bypassCaches
	if bypass {
		defer strips.Fence()
	}
	now, next := &s.sources[0], &s.sources[1]
	if err := r.locate(s, now, samples[:min(most, len(samples))]); err != nil {
		return err
	}
	for i := range g.pieces {
		strips.Prefetch(now.pieces[i][:now.rows], g.pieces[i].size)
	}
	for first := 0; now.rows > 0; now, next = next, now {
		coming := samples[first+now.rows:]
		if err := r.locate(s, next, coming[:min(most, len(coming))]); err != nil {
			return err
		}
		r.copyIrregular(s, now)
		for i := range g.moves {
			m := &g.moves[i]
			ahead := strips.Ahead{Rows: next.pieces[m.piece][next.rows*m.begin/rowsAtOnce : next.rows*m.end/rowsAtOnce], Size: g.pieces[m.piece].size}
			r.move(m, s.targets, first, now.pieces[m.piece][:now.rows], bypass, ahead)
		}
		first += now.rows
	}
	for _, last := range s.files {
		if err := r.leave(last); err != nil {
			return err
		}
	}
	r.rowLocation = rowLocation{}
	return nil
}

// seenFiles is the size of the hash table that keeps most duplicates out of scratch.files.
const seenFiles = 32

// locateRows stores the memory addresses of the given samples in dst, and records their files in s.
func (r *reader) locate(s *scratch, to *sourceRows, samples []int) error {
	pieces := r.gather.pieces
	to.reset(len(pieces), len(samples))
	if len(pieces) == 1 && pieces[0].packed && r.space == nil {
		return r.locatePacked(s, to, samples)
	}
	for k, sample := range samples {
		var at rowLocation
		if err := r.at(sample, &at); err != nil {
			return err
		}
		s.note(to, at, k)
		for i := range pieces {
			to.pieces[i][k] = strips.At(pieces[i].stored(&at))
		}
	}
	return nil
}

// locatePackedRows is the fast path of locateRows, for when each row is one contiguous byte range and all files stay
// mapped.
func (r *reader) locatePacked(s *scratch, to *sourceRows, samples []int) error {
	t, p, rows := r.Table, &r.gather.pieces[0], to.pieces[0][:len(samples)]
	n, stride, begin := uint(r.rows), p.stride, p.begin
	if p.copied != nil {
		first := strips.At(p.copied[begin:])
		for k, sample := range samples {
			if uint(sample) >= n {
				return r.outOfRange(sample)
			}
			rows[k] = first.Add(sample * stride)
		}
		return nil
	}
	for k, sample := range samples {
		if uint(sample) >= n {
			return r.outOfRange(sample)
		}
		before := 0
		if r.subtables != nil {
			subtable := r.subtables.Of(sample)
			t, before, sample = subtable.Table, subtable.First, sample-subtable.First
		}
		in := &t.records[t.recordOf(sample)]
		rows[k] = in.packed.Add((sample-in.first)*stride + begin)
		if in.irregular || s.seen[in.number%seenFiles] != in.number {
			s.note(to, rowLocation{in, before, sample - in.first}, k)
		}
	}
	return nil
}

// trackRow records the file that contains the row at loc, so that it can later be checked for truncation. If the row
// needs conversion, trackRow also adds it to dst.toConvert. k is the row's index in dst.
func (s *scratch) note(to *sourceRows, at rowLocation, k int) {
	if last := &s.seen[at.record.number%seenFiles]; *last != at.record.number {
		*last = at.record.number
		s.files = append(s.files, at)
	}
	if at.record.irregular {
		to.irregular = append(to.irregular, irregularRow{at, k})
	}
}

// storedBytes returns the unconverted bytes of this segment for the row at loc, without copying them.
func (p *piece) stored(at *rowLocation) []byte {
	begin := at.row*p.stride + p.begin
	if p.copied != nil {
		return p.copied[at.record.first*p.stride+begin:][:p.size]
	}
	if p.packed {
		return at.record.packed.Bytes(begin, p.size)
	}
	v := &at.record.values[p.column]
	if v.Converted != nil {
		return v.Stored(at.row, at.row+1, p.stride)
	}
	return v.Data[begin : begin+p.size]
}

// convertRows copies each row in src.toConvert to scratch memory, expanding booleans and replacing nulls. It then
// updates src to point to the converted copies.
func (r *reader) copyIrregular(s *scratch, from *sourceRows) {
	g := r.gather
	words := (g.size + word - 1) / word
	if n := len(from.irregular) * words; n > len(s.rows) {
		s.rows = make([]uint64, n)
	}
	for k, a := range from.irregular {
		row := batch.Values("", s.rows[k*words:(k+1)*words]).Data // aligned for all types
		for i := range g.pieces {
			p := &g.pieces[i]
			if v := &a.record.values[p.column]; v.Converted != nil && p.copied == nil {
				v.Copy(row[p.at:], a.row, a.row+1, p.stride)
			} else {
				copy(row[p.at:], p.stored(&a.rowLocation))
			}
			from.pieces[i][a.i] = strips.At(row[p.at:])
		}
		for _, k := range a.record.nulls {
			at, size := g.offsets[k], r.columns[k].Field.RowBytes()
			a.record.values[k].ReplaceNulls(row[at:at+size], a.row, size)
		}
	}
}

// runCopyOp applies op to the source rows, writing to the batch columns in targets starting at row index first. It
// prefetches the rows in ahead as it copies. If bypass is set, the writes may bypass the CPU caches.
func (r *reader) move(m *move, targets []target, first int, rows []strips.Row, bypass bool, ahead strips.Ahead) {
	column := func(field int) (data []byte, size int) {
		size = r.sizes[field]
		return targets[field].Data[first*size : (first+len(rows))*size], size
	}
	if n := len(m.fields); n > 1 {
		var columns [strips.Size / 4][]byte
		for i, field := range m.fields {
			columns[i], _ = column(field)
		}
		strips.Split(columns[:n], rows, m.from, r.sizes[m.fields[0]], bypass, ahead)
		return
	}
	dst, size := column(m.fields[0])
	if m.typ == 0 {
		strips.Copy(dst[m.at:], size, rows, m.from, m.size, ahead)
		return
	}
	floats := batch.View[float32](batch.Column{Field: batch.Field{Type: batch.Float32}, Data: dst})
	strips.Floats(floats[m.at/4:], size/4, rows, m.from, m.size, m.typ, ahead)
}
