package mapped

import (
	"cmp"
	"slices"
	"sort"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/strips"
)

// gather says how to copy packed columns and matrices. Each column is copied from some rows
// at a time, which come from memory while the rows before them are copied. So a row costs
// one cache miss if it is stored in one piece, and columns are written in whole cache lines.
type gather struct {
	pieces  []piece
	size    int   // of all pieces
	offsets []int // of each of Table.columns, in a row of all pieces
	moves   []move
}

// piece is a range of the bytes of a row that are adjacent in memory.
type piece struct {
	column      int // one of Table.columns
	stride      int // the size of its rows
	begin, size int // in its row
	at          int // among all pieces
	packed      bool
	copied      []byte // all packed rows, if they are in a rowCopy
}

// move copies some bytes of each row to a column of the batch, or a strip to its columns.
type move struct {
	fields      []int
	at          int // in a row of the column
	piece, from int
	size        int
	typ         batch.Type // if it isn't 0, values of this type become float32
	// While it runs, the move prefetches its piece of some of the next rowsAtOnce rows: from begin to end-1.
	begin, end int
}

const (
	rowsAtOnce   = 128       // rows whose columns are copied together, or fewer if they are large
	gatherBytes  = 24 << 10  // the size of these rows, which should stay in the fastest cache
	bypassCaches = 256 << 10 // the size of a batch from which on strips bypass the caches
	line         = 64        // the size of a cache line
	word         = 8         // the alignment of pieces, which suits all types
)

// plan returns which columns of a batch are copied alone, and how to copy the others.
// from is nil for the table's own files.
func (t *Table) plan(from *rowCopy) (alone []int, g gather) {
	offsets := make([]int, len(t.columns)) // in packed rows, or -1
	whole := piece{column: len(t.columns) - 1, packed: true}
	for k, c := range t.columns {
		offsets[k] = -1
		if rows, offset := c.Packed(); rows != nil {
			offsets[k], whole.stride = offset, rows.Field.RowBytes()
		} else if from != nil {
			offsets[k], whole.stride, whole.copied = from.packing.Offset(k), from.packing.Size, from.data
		}
	}
	g.offsets = make([]int, len(t.columns))
	var packed []int
	for i, members := range t.members {
		_, matrix := t.opts.Matrices[t.fields[i].Name]
		if offsets[i] < 0 && !matrix {
			alone = append(alone, i)
			continue
		}
		for _, k := range members {
			if offsets[k] >= 0 {
				packed = append(packed, k)
				continue
			}
			size := t.columns[k].Field.RowBytes()
			g.add(piece{column: k, stride: size, size: size})
			g.offsets[k] = g.pieces[len(g.pieces)-1].at
		}
	}
	slices.SortFunc(packed, func(a, b int) int { return offsets[a] - offsets[b] })
	for i, k := range packed {
		offset := offsets[k]
		end := offset + t.columns[k].Field.RowBytes()
		if i == 0 || offset > g.pieces[len(g.pieces)-1].begin+g.pieces[len(g.pieces)-1].size+line {
			whole.begin = offset / word * word
			g.add(whole)
		}
		last := &g.pieces[len(g.pieces)-1]
		last.size = end - last.begin
		g.offsets[k] = last.at + offset - last.begin
	}
	g.add(piece{})
	g.size, g.pieces = g.pieces[len(g.pieces)-1].at, g.pieces[:len(g.pieces)-1]
	for i, members := range t.members {
		if _, isAlone := slices.BinarySearch(alone, i); !isAlone {
			g.addMoves(i, t.fields[i], t.columns, members)
		}
	}
	g.joinMoves(t.sizes)
	g.sharePrefetches()
	return alone, g
}

// add adds a piece.
func (g *gather) add(p piece) {
	if n := len(g.pieces); n > 0 {
		last := g.pieces[n-1]
		p.at = (last.at + last.size + word - 1) / word * word
	}
	g.pieces = append(g.pieces, p)
}

// addMoves adds the moves to field i of the batch, which has some columns.
func (g *gather) addMoves(i int, f batch.Field, columns []ipcfile.Column, members []int) {
	at := 0
	for _, k := range members {
		c := columns[k].Field
		next := move{fields: []int{i}, at: at, size: c.RowBytes()}
		next.piece = sort.Search(len(g.pieces), func(p int) bool { return g.offsets[k] < g.pieces[p].at+g.pieces[p].size })
		next.from = g.offsets[k] - g.pieces[next.piece].at
		if c.Type != f.Type {
			next.typ = c.Type
		}
		at += c.Values() * f.Type.Size()
		if n := len(g.moves); n > 0 {
			last := &g.moves[n-1]
			if last.fields[0] == i && last.typ == next.typ && last.piece == next.piece && last.from+last.size == next.from {
				last.size += next.size
				continue
			}
		}
		g.moves = append(g.moves, next)
	}
}

// joinMoves makes strips of columns that lie side by side. sizes has those of all fields.
func (g *gather) joinMoves(sizes []int) {
	slices.SortStableFunc(g.moves, func(a, b move) int { return cmp.Or(a.piece-b.piece, a.from-b.from) })
	moves := g.moves
	for g.moves = nil; len(moves) > 0; {
		first := moves[0]
		beside := func(i int, m move) bool {
			return m.piece == first.piece && m.from == first.from+i*first.size && m.size == first.size && m.size == sizes[m.fields[0]] && m.typ == 0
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

// sharePrefetches divides the next rows among the moves of each piece, by their sizes.
func (g *gather) sharePrefetches() {
	total, done := make([]int, len(g.pieces)), make([]int, len(g.pieces))
	for _, m := range g.moves {
		total[m.piece] += m.size
	}
	for i := range g.moves {
		m := &g.moves[i]
		m.begin = rowsAtOnce * done[m.piece] / total[m.piece]
		done[m.piece] += m.size
		m.end = rowsAtOnce * done[m.piece] / total[m.piece]
	}
}
