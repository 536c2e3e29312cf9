package mapped

import (
	"cmp"
	"slices"
	"sort"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/internal/cpucache"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/strips"
)

// gather says how to copy packed columns and matrices. Each column is copied from some rows
// at a time, which come from memory while the rows before them are copied. So a row costs
// one cache miss if it is stored in one piece, and columns are written in whole cache lines.
type gather struct {
	parts  []part
	size   int   // of all parts
	places []int // among all parts, of each of Table.columns
	moves  []move
	moved  int // how many bytes of a row the moves copy
}

// part is a part of a row that is stored in one piece.
type part struct {
	column      int // one of Table.columns
	stride      int // the size of its rows
	begin, size int // in its row
	at          int // among all parts
	packed      bool
}

// move copies some bytes of each row to a column of the batch, or a strip to its columns.
type move struct {
	fields     []int
	at         int // in a row of the column
	part, from int
	size       int
	typ        batch.Type // if it isn't 0, values of this type become float32
}

const (
	together = 64       // rows whose columns are copied together, or fewer if they are large
	buffer   = 16 << 10 // the size of these rows, which should stay in the fastest cache
	unit     = 1 << 10  // bytes that are copied before more rows are fetched
	line     = 64       // the size of a cache line
	word     = 8        // the alignment of parts, which suits all types
)

// plan returns which columns of a batch are copied alone, and how to copy the others.
func (t *Table) plan() (alone []int, g gather) {
	g.places = make([]int, len(t.columns))
	var packed []int
	for i, members := range t.members {
		_, matrix := t.opts.Matrices[t.fields[i].Name]
		if rows, _ := t.columns[i].Packed(); rows == nil && !matrix {
			alone = append(alone, i)
			continue
		}
		for _, k := range members {
			if rows, _ := t.columns[k].Packed(); rows != nil {
				packed = append(packed, k)
				continue
			}
			size := t.columns[k].Field.RowBytes()
			g.add(part{column: k, stride: size, size: size})
			g.places[k] = g.parts[len(g.parts)-1].at
		}
	}
	slices.SortFunc(packed, func(a, b int) int {
		_, x := t.columns[a].Packed()
		_, y := t.columns[b].Packed()
		return cmp.Compare(x, y)
	})
	for i, k := range packed {
		rows, offset := t.columns[k].Packed()
		end := offset + t.columns[k].Field.RowBytes()
		if i == 0 || offset > g.parts[len(g.parts)-1].begin+g.parts[len(g.parts)-1].size+line {
			g.add(part{column: len(t.columns) - 1, stride: rows.Field.RowBytes(), begin: offset / word * word, packed: true})
		}
		last := &g.parts[len(g.parts)-1]
		last.size = end - last.begin
		g.places[k] = last.at + offset - last.begin
	}
	g.add(part{})
	g.size, g.parts = g.parts[len(g.parts)-1].at, g.parts[:len(g.parts)-1]
	for i, members := range t.members {
		if _, isAlone := slices.BinarySearch(alone, i); !isAlone {
			g.addMoves(i, t.fields[i], t.columns, members)
		}
	}
	g.joinMoves(t.sizes)
	return alone, g
}

// add adds a part.
func (g *gather) add(p part) {
	if n := len(g.parts); n > 0 {
		last := g.parts[n-1]
		p.at = (last.at + last.size + word - 1) / word * word
	}
	g.parts = append(g.parts, p)
}

// addMoves adds the moves to field i of the batch, which has some columns.
func (g *gather) addMoves(i int, f batch.Field, columns []ipcfile.Column, members []int) {
	at := 0
	for _, k := range members {
		c := columns[k].Field
		next := move{fields: []int{i}, at: at, size: c.RowBytes()}
		next.part = sort.Search(len(g.parts), func(p int) bool { return g.places[k] < g.parts[p].at+g.parts[p].size })
		next.from = g.places[k] - g.parts[next.part].at
		if c.Type != f.Type {
			next.typ = c.Type
		}
		at += c.Values() * f.Type.Size()
		g.moved += next.size
		if n := len(g.moves); n > 0 {
			last := &g.moves[n-1]
			if last.fields[0] == i && last.typ == next.typ && last.part == next.part && last.from+last.size == next.from {
				last.size += next.size
				continue
			}
		}
		g.moves = append(g.moves, next)
	}
}

// joinMoves makes strips of columns that lie side by side. sizes has those of all fields.
func (g *gather) joinMoves(sizes []int) {
	slices.SortStableFunc(g.moves, func(a, b move) int { return cmp.Or(a.part-b.part, a.from-b.from) })
	moves := g.moves
	for g.moves = nil; len(moves) > 0; {
		first := moves[0]
		beside := func(i int, m move) bool {
			return m.part == first.part && m.from == first.from+i*first.size && m.size == first.size && m.size == sizes[m.fields[0]] && m.typ == 0
		}
		n := 0
		for n < min(strips.Columns(first.size), len(moves)) && beside(n, moves[n]) {
			n++
		}
		if n > 1 && n == strips.Columns(first.size) {
			for _, m := range moves[1:n] {
				first.fields = append(first.fields, m.fields...)
			}
			first.size = strips.Size
		}
		g.moves, moves = append(g.moves, first), moves[len(first.fields):]
	}
}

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

// clear removes all rows.
func (s *sources) clear(parts int) {
	s.rows, s.apart = 0, s.apart[:0]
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
	g := &r.gather
	r.place, s.files, s.seen = place{}, s.files[:0], [seen]uint32{}
	most := min(together, max(together/4, buffer/g.size))
	now, next := &s.sources[0], &s.sources[1]
	now.clear(len(g.parts))
	if err := r.fetch(s, now, samples[:min(most, len(samples))]); err != nil {
		return err
	}
	for first := 0; now.rows > 0; now, next = next, now {
		coming := samples[first+now.rows:]
		coming = coming[:min(most, len(coming))]
		next.clear(len(g.parts))
		r.copyApart(s, now)
		copied := 0
		for i := range g.moves {
			m := &g.moves[i]
			for rows := now.parts[m.part][:now.rows]; len(rows) > 0; {
				some := rows[:min(len(rows), max(1, unit/m.size))]
				copied += len(some) * m.size
				if err := r.fetch(s, next, coming[next.rows:len(coming)*copied/(now.rows*g.moved)]); err != nil {
					return err
				}
				m.copy(s.targets, first+now.rows-len(rows), some)
				rows = rows[len(some):]
			}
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

// seen is how many files fetch remembers, so that s.files has few of them twice.
const seen = 32

// fetch adds rows to the sources, and starts to load them into the CPU's cache.
func (r *reader) fetch(s *scratch, to *sources, samples []int) error {
	parts := r.gather.parts
	for _, sample := range samples {
		var at place
		if err := r.at(sample, &at); err != nil {
			return err
		}
		if last := &s.seen[at.record.number%seen]; *last != at.record.number {
			*last = at.record.number
			s.files = append(s.files, at)
		}
		for i := range parts {
			row := parts[i].stored(&at)
			cpucache.Prefetch(row)
			to.parts[i][to.rows] = strips.At(row)
		}
		if at.record.apart {
			to.apart = append(to.apart, apart{at, to.rows})
		}
		to.rows++
	}
	return nil
}

// stored returns a part of a row in the file.
func (p *part) stored(at *place) []byte {
	begin := at.row*p.stride + p.begin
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
	g := &r.gather
	words := (g.size + word - 1) / word
	if n := len(from.apart) * words; n > len(s.rows) {
		s.rows = make([]uint64, n)
	}
	for k, a := range from.apart {
		row := batch.Values("", s.rows[k*words:(k+1)*words]).Data // aligned for all types
		for i := range g.parts {
			p := &g.parts[i]
			if v := &a.record.values[p.column]; v.Converted != nil {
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

// copy copies from some rows to those of the batch from first on.
func (m *move) copy(targets []target, first int, rows []strips.Row) {
	column := func(field int) (data []byte, size int) {
		t := &targets[field]
		size = len(t.Data) / t.Rows
		return t.Data[first*size : (first+len(rows))*size], size
	}
	if n := len(m.fields); n > 1 {
		var columns [strips.Size / 4][]byte
		for i, field := range m.fields {
			columns[i], _ = column(field)
		}
		strips.Split(columns[:], rows, m.from, strips.Size/n)
		return
	}
	dst, size := column(m.fields[0])
	if m.typ == 0 {
		strips.Copy(dst[m.at:], size, rows, m.from, m.size)
		return
	}
	floats := batch.View[float32](batch.Column{Field: batch.Field{Type: batch.Float32}, Data: dst})
	strips.Floats(floats[m.at/4:], size/4, rows, m.from, m.size, m.typ)
}
