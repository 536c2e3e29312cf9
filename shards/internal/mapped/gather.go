package mapped

import (
	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/internal/strips"
)

// sources are rows whose columns are copied together.
type sources struct {
	rows  int
	parts [][]strips.Row // for each part, one for each row
	apart []apart
}

// apart is a row that isn't stored as batches have it, such as one with nulls.
type apart struct {
	place
	i int // in sources
}

// reset makes room for other rows.
func (s *sources) reset(parts, rows int) {
	s.rows, s.apart = rows, s.apart[:0]
	for len(s.parts) < parts {
		s.parts = append(s.parts, make([]strips.Row, together))
	}
}

// free forgets the rows.
func (s *sources) free() {
	clear(s.apart[:cap(s.apart)])
	for _, places := range s.parts {
		clear(places)
	}
}

// gatherRows copies packed columns and matrices into the batch.
func (r *reader) gatherRows(s *scratch, samples []int) error {
	g := r.gather
	r.place, s.files, s.seen = place{}, s.files[:0], [seen]uint32{}
	most := min(together, max(64, buffer/g.size&^15)) // whole cache lines of each column
	if g.size > page {
		most = 16
	}
	stream := len(samples)*g.size >= streamed
	if stream {
		defer strips.Fence()
	}
	now, next := &s.sources[0], &s.sources[1]
	if err := r.locate(s, now, samples[:min(most, len(samples))]); err != nil {
		return err
	}
	for i := range g.parts {
		strips.Prefetch(now.parts[i][:now.rows], g.parts[i].size)
	}
	for first := 0; now.rows > 0; now, next = next, now {
		coming := samples[first+now.rows:]
		if err := r.locate(s, next, coming[:min(most, len(coming))]); err != nil {
			return err
		}
		r.copyApart(s, now)
		for i := range g.moves {
			m := &g.moves[i]
			ahead := strips.Ahead{Rows: next.parts[m.part][next.rows*m.begin/together : next.rows*m.end/together], Size: g.parts[m.part].size}
			r.move(m, s.targets, first, now.parts[m.part][:now.rows], stream, ahead)
		}
		first += now.rows
	}
	for _, last := range s.files {
		if err := r.leave(last); err != nil {
			return err
		}
	}
	r.place = place{}
	return nil
}

// seen is how many files locate remembers, so that s.files has few of them twice.
const seen = 32

// locate sets the sources to the rows of some samples.
func (r *reader) locate(s *scratch, to *sources, samples []int) error {
	parts := r.gather.parts
	to.reset(len(parts), len(samples))
	if len(parts) == 1 && parts[0].packed && r.space == nil {
		return r.locatePacked(s, to, samples)
	}
	for k, sample := range samples {
		var at place
		if err := r.at(sample, &at); err != nil {
			return err
		}
		s.note(to, at, k)
		for i := range parts {
			to.parts[i][k] = strips.At(parts[i].stored(&at))
		}
	}
	return nil
}

// locatePacked is locate for the common case: rows in one piece, in files that stay mapped.
func (r *reader) locatePacked(s *scratch, to *sources, samples []int) error {
	t, p, rows := r.Table, &r.gather.parts[0], to.parts[0][:len(samples)]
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
		if r.parts != nil {
			part := r.parts.Of(sample)
			t, before, sample = part.Table, part.First, sample-part.First
		}
		in := &t.records[t.recordOf(sample)]
		rows[k] = in.packed.Add((sample-in.first)*stride + begin)
		if in.apart || s.seen[in.number%seen] != in.number {
			s.note(to, place{in, before, sample - in.first}, k)
		}
	}
	return nil
}

// note records the file of row k of the sources, and whether copyApart must copy the row.
func (s *scratch) note(to *sources, at place, k int) {
	if last := &s.seen[at.record.number%seen]; *last != at.record.number {
		*last = at.record.number
		s.files = append(s.files, at)
	}
	if at.record.apart {
		to.apart = append(to.apart, apart{at, k})
	}
}

// stored returns a part of a row in the file.
func (p *part) stored(at *place) []byte {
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

// copyApart copies the rows that aren't stored as batches have them.
func (r *reader) copyApart(s *scratch, from *sources) {
	g := r.gather
	words := (g.size + word - 1) / word
	if n := len(from.apart) * words; n > len(s.rows) {
		s.rows = make([]uint64, n)
	}
	for k, a := range from.apart {
		row := batch.Values("", s.rows[k*words:(k+1)*words]).Data // aligned for all types
		for i := range g.parts {
			p := &g.parts[i]
			if v := &a.record.values[p.column]; v.Converted != nil && p.copied == nil {
				v.Copy(row[p.at:], a.row, a.row+1, p.stride)
			} else {
				copy(row[p.at:], p.stored(&a.place))
			}
			from.parts[i][a.i] = strips.At(row[p.at:])
		}
		for _, k := range a.record.nulls {
			at, size := g.places[k], r.columns[k].Field.RowBytes()
			a.record.values[k].ReplaceNulls(row[at:at+size], a.row, size)
		}
	}
}

// move copies from some rows to those of the batch from first on.
func (r *reader) move(m *move, targets []target, first int, rows []strips.Row, stream bool, ahead strips.Ahead) {
	column := func(field int) (data []byte, size int) {
		size = r.sizes[field]
		return targets[field].Data[first*size : (first+len(rows))*size], size
	}
	if n := len(m.fields); n > 1 {
		var columns [strips.Size / 4][]byte
		for i, field := range m.fields {
			columns[i], _ = column(field)
		}
		strips.Split(columns[:n], rows, m.from, r.sizes[m.fields[0]], stream, ahead)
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
