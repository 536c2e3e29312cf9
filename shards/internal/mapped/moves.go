package mapped

import (
	"cmp"
	"slices"
	"sort"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/strips"
)

// gatherPlan describes how to copy packed (row-interleaved) columns and matrices into a batch. Rows are processed in
// groups, and each group is prefetched while the previous one is copied. As a result, a contiguous row costs only one
// cache miss, and the output is written in whole cache lines.
type gather struct {
	pieces  []piece
	size    int   // bytes per row when all segments are concatenated
	offsets []int // byte offset of each entry of Table.columns in the concatenated segments
	moves   []move
}

// rowSegment describes a contiguous byte range that is read from every row.
type piece struct {
	column      int // index of the source column in Table.columns
	stride      int // bytes per row in the source column
	begin, size int // offset and length of the range within a source row
	at          int // byte offset when all segments of a row are concatenated
	packed      bool
	copied      []byte // the cached row-major copy to read from, or nil to read the shards
}

// copyOp copies the same byte range from every source row into one batch column, or splits a 16-byte range across
// several columns.
type move struct {
	fields      []int      // indexes of the destination columns in the batch
	at          int        // byte offset within a row of the batch column
	piece, from int        // index of the source rowSegment, and the byte offset within it
	size        int        // number of bytes to read from each row
	typ         batch.Type // if not 0, the source type, which is converted to float32
	// While it runs, the operation prefetches its segment for this range of the next rowsPerGroup rows.
	begin, end int
}

const (
	rowsAtOnce   = 128       // maximum number of rows that are copied together
	gatherBytes  = 24 << 10  // target size of a group of rows, chosen to fit in the L1 cache
	bypassCaches = 256 << 10 // minimum batch size for writes that bypass the CPU caches
	line         = 64        // size of a CPU cache line in bytes
	word         = 8         // alignment of row segments, sufficient for every type
)

// planCopy decides how to copy rows into a batch. It returns the indexes of the batch columns that are copied
// directly, one at a time, and a plan for the remaining columns. src is the row-major copy to read from, or nil to
// read the table's shards.
func (t *Table) plan(from *rowCopy) (alone []int, g gather) {
	offsets := make([]int, len(t.columns)) // each column's offset in a packed row, or -1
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

// addSegment appends p to the plan, placing it at the next aligned offset after the previous segment.
func (g *gather) add(p piece) {
	if n := len(g.pieces); n > 0 {
		last := g.pieces[n-1]
		p.at = (last.at + last.size + word - 1) / word * word
	}
	g.pieces = append(g.pieces, p)
}

// addCopyOps adds the operations that fill batch column i, described by f. members holds the indexes of its source
// columns in columns. Adjacent source ranges of the same type are merged into one operation.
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
			isCompatible := last.fields[0] == i && last.typ == next.typ
			isAdjacent := last.piece == next.piece && last.from+last.size == next.from
			if isCompatible && isAdjacent {
				last.size += next.size
				continue
			}
		}
		g.moves = append(g.moves, next)
	}
}

// vectorizeOps merges the copy operations for adjacent 4-byte or 8-byte columns into 16-byte operations, which
// package strips can run with SIMD instructions. sizes holds the bytes per row of each batch column.
func (g *gather) joinMoves(sizes []int) {
	slices.SortStableFunc(g.moves, func(a, b move) int { return cmp.Or(a.piece-b.piece, a.from-b.from) })
	moves := g.moves
	for g.moves = nil; len(moves) > 0; {
		first := moves[0]
		beside := func(i int, m move) bool {
			isAdjacent := m.piece == first.piece && m.from == first.from+i*first.size
			isPlainColumnCopy := m.size == sizes[m.fields[0]] && m.typ == 0
			return isAdjacent && m.size == first.size && isPlainColumnCopy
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

// distributePrefetches divides the work of prefetching the next group of rows among the copy operations for each
// segment, in proportion to the bytes that they copy.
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
