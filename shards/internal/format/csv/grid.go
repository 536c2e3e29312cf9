package csv

import (
	"bytes"
	"slices"

	"github.com/shardfeed/shardfeed/shards/internal/csvscan"
	"github.com/shardfeed/shardfeed/shards/internal/format/text"
)

// grid has the fields of some regular rows.
type grid struct {
	dialect
	width   int      // the number of columns
	content []byte   // the rows, and at least csvscan.Window bytes after them
	starts  []uint32 // of the fields
	values  []uint64 // of one column
}

// locate sets the rows to those that s has found. They start at an offset in a passage.
func (g *grid) locate(s *csvscan.Scanner, d dialect, p *text.Passage, offset int) {
	p.Text = slices.Grow(p.Text, csvscan.Window)
	*g = grid{d, s.Fields, p.Text[offset:cap(p.Text)], s.Starts(g.starts), slices.Grow(g.values[:0], len(s.Ends))[:len(s.Ends)]}
}

// field returns a field as the splitter does, except that its quotes stay doubled.
func (g *grid) field(column, row int) (field []byte, quoted bool) {
	at := row*g.width + column
	field = g.content[g.starts[at] : g.starts[at+1]-1]
	if n := len(field); column == g.width-1 && n > 0 && field[n-1] == '\r' {
		field = field[:n-1]
	}
	if len(field) > 0 && field[0] == '"' {
		return field[1 : len(field)-1], true
	}
	if g.skipSpace {
		field = bytes.TrimLeft(field, " ")
	}
	if g.padded {
		field = bytes.TrimRight(field, " ")
	}
	if len(field) == 0 {
		return nil, false
	}
	return field, false
}

// column returns a column from a row on.
func (g *grid) column(column, row int) csvscan.Column {
	return csvscan.Column{Text: g.content, Starts: g.starts[row*g.width+column:], Stride: g.width}
}

// plainNumbers sets the values from a row to end, as far as a column has plain numbers there, and
// returns how many those are.
func (g *grid) plainNumbers(column, row, end int, plain fieldType, mark byte) int {
	switch c := g.column(column, row); plain {
	case isInt:
		return c.Ints(g.values[row:end])
	case isFloat:
		return c.Floats(g.values[row:end], mark)
	}
	return 0
}

// plain returns the type as which package csvscan may parse a column, and its decimal mark.
func (n *notation) plain(typ fieldType, marks facts) (fieldType, byte) {
	switch {
	case n.nulls != nil || n.thousands != "":
		return isNull, 0
	case n.markOf('.')&marks != 0:
		return typ, '.'
	case n.markOf(',')&marks != 0:
		return typ, ','
	}
	return typ, '0'
}
