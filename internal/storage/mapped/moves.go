package mapped

import (
	"cmp"
	"slices"
	"sort"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/format/strips"
)

// gatherPlan describes how to copy packed (row-interleaved) columns and matrices into a batch. Rows are processed in
// groups, and each group is prefetched while the previous one is copied. As a result, a contiguous row costs only one
// cache miss, and the output is written in whole cache lines.
type gatherPlan struct {
	segments []rowSegment
	size     int   // bytes per row when all segments are concatenated
	offsets  []int // byte offset of each entry of Table.columns in the concatenated segments
	ops      []copyOp
}

// rowSegment describes a contiguous byte range that is read from every row.
type rowSegment struct {
	column       int // index of the source column in Table.columns
	stride       int // bytes per row in the source column
	begin, size  int // offset and length of the range within a source row
	concatOffset int // byte offset when all segments of a row are concatenated
	isPacked     bool
	copyData     []byte // the cached row-major copy to read from, or nil to read the shards
}

// copyOp copies the same byte range from every source row into one batch column, or splits a 16-byte range across
// several columns.
type copyOp struct {
	fields             []int      // indexes of the destination columns in the batch
	dstOffset          int        // byte offset within a row of the batch column
	segment, srcOffset int        // index of the source rowSegment, and the byte offset within it
	size               int        // number of bytes to read from each row
	typ                batch.Type // if not 0, the source type, which is converted to float32
	// While it runs, the operation prefetches its segment for this range of the next rowsPerGroup rows.
	prefetchBegin, prefetchEnd int
}

const (
	rowsPerGroup   = 128       // maximum number of rows that are copied together
	gatherBytes    = 24 << 10  // target size of a group of rows, chosen to fit in the L1 cache
	minBypassBytes = 256 << 10 // minimum batch size for writes that bypass the CPU caches
	cacheLine      = 64        // size of a CPU cache line in bytes
	wordSize       = 8         // alignment of row segments, sufficient for every type
)

// planCopy decides how to copy rows into a batch. It returns the indexes of the batch columns that are copied
// directly, one at a time, and a plan for the remaining columns. src is the row-major copy to read from, or nil to
// read the table's shards.
func (t *Table) planCopy(src *rowCopy) (direct []int, g gatherPlan) {
	offsets := make([]int, len(t.columns)) // each column's offset in a packed row, or -1
	packedRow := rowSegment{column: len(t.columns) - 1, isPacked: true}
	for k, c := range t.columns {
		offsets[k] = -1
		if rows, offset := c.Packed(); rows != nil {
			offsets[k], packedRow.stride = offset, rows.Field.RowBytes()
		} else if src != nil {
			offsets[k], packedRow.stride, packedRow.copyData = src.packing.Offset(k), src.packing.Size, src.data
		}
	}
	g.offsets = make([]int, len(t.columns))
	var packed []int
	for i, members := range t.members {
		_, matrix := t.opts.Matrices[t.fields[i].Name]
		if offsets[i] < 0 && !matrix {
			direct = append(direct, i)
			continue
		}
		for _, k := range members {
			if offsets[k] >= 0 {
				packed = append(packed, k)
				continue
			}
			size := t.columns[k].Field.RowBytes()
			g.addSegment(rowSegment{column: k, stride: size, size: size})
			g.offsets[k] = g.segments[len(g.segments)-1].concatOffset
		}
	}
	slices.SortFunc(packed, func(a, b int) int { return offsets[a] - offsets[b] })
	for i, k := range packed {
		offset := offsets[k]
		end := offset + t.columns[k].Field.RowBytes()
		if i == 0 || offset > g.segments[len(g.segments)-1].begin+g.segments[len(g.segments)-1].size+cacheLine {
			packedRow.begin = offset / wordSize * wordSize
			g.addSegment(packedRow)
		}
		last := &g.segments[len(g.segments)-1]
		last.size = end - last.begin
		g.offsets[k] = last.concatOffset + offset - last.begin
	}
	g.addSegment(rowSegment{})
	g.size, g.segments = g.segments[len(g.segments)-1].concatOffset, g.segments[:len(g.segments)-1]
	for i, members := range t.members {
		if _, isDirect := slices.BinarySearch(direct, i); !isDirect {
			g.addCopyOps(i, t.fields[i], t.columns, members)
		}
	}
	g.vectorizeOps(t.sizes)
	g.distributePrefetches()
	return direct, g
}

// addSegment appends p to the plan, placing it at the next aligned offset after the previous segment.
func (g *gatherPlan) addSegment(p rowSegment) {
	if n := len(g.segments); n > 0 {
		last := g.segments[n-1]
		p.concatOffset = (last.concatOffset + last.size + wordSize - 1) / wordSize * wordSize
	}
	g.segments = append(g.segments, p)
}

// addCopyOps adds the operations that fill batch column i, described by f. members holds the indexes of its source
// columns in columns. Adjacent source ranges of the same type are merged into one operation.
func (g *gatherPlan) addCopyOps(i int, f batch.Field, columns []ipcfile.Column, members []int) {
	at := 0
	for _, k := range members {
		c := columns[k].Field
		next := copyOp{fields: []int{i}, dstOffset: at, size: c.RowBytes()}
		next.segment = sort.Search(len(g.segments), func(p int) bool { return g.offsets[k] < g.segments[p].concatOffset+g.segments[p].size })
		next.srcOffset = g.offsets[k] - g.segments[next.segment].concatOffset
		if c.Type != f.Type {
			next.typ = c.Type
		}
		at += c.Values() * f.Type.Size()
		if n := len(g.ops); n > 0 {
			last := &g.ops[n-1]
			isCompatible := last.fields[0] == i && last.typ == next.typ
			isAdjacent := last.segment == next.segment && last.srcOffset+last.size == next.srcOffset
			if isCompatible && isAdjacent {
				last.size += next.size
				continue
			}
		}
		g.ops = append(g.ops, next)
	}
}

// vectorizeOps merges the copy operations for adjacent 4-byte or 8-byte columns into 16-byte operations, which
// package strips can run with SIMD instructions. sizes holds the bytes per row of each batch column.
func (g *gatherPlan) vectorizeOps(sizes []int) {
	slices.SortStableFunc(g.ops, func(a, b copyOp) int { return cmp.Or(a.segment-b.segment, a.srcOffset-b.srcOffset) })
	ops := g.ops
	for g.ops = nil; len(ops) > 0; {
		first := ops[0]
		extendsStrip := func(i int, m copyOp) bool {
			isAdjacent := m.segment == first.segment && m.srcOffset == first.srcOffset+i*first.size
			isPlainColumnCopy := m.size == sizes[m.fields[0]] && m.typ == 0
			return isAdjacent && m.size == first.size && isPlainColumnCopy
		}
		n := 0
		for n < min(strips.Columns(first.size), len(ops)) && extendsStrip(n, ops[n]) {
			n++
		}
		if n > 1 && n == strips.Columns(first.size) {
			for _, m := range ops[1:n] {
				first.fields = append(first.fields, m.fields...)
			}
			first.size = strips.Size
		}
		g.ops, ops = append(g.ops, first), ops[len(first.fields):]
	}
}

// distributePrefetches divides the work of prefetching the next group of rows among the copy operations for each
// segment, in proportion to the bytes that they copy.
func (g *gatherPlan) distributePrefetches() {
	total, done := make([]int, len(g.segments)), make([]int, len(g.segments))
	for _, m := range g.ops {
		total[m.segment] += m.size
	}
	for i := range g.ops {
		m := &g.ops[i]
		m.prefetchBegin = rowsPerGroup * done[m.segment] / total[m.segment]
		done[m.segment] += m.size
		m.prefetchEnd = rowsPerGroup * done[m.segment] / total[m.segment]
	}
}
