package csv

import (
	"bytes"
	"slices"

	"github.com/shardfeed/shardfeed/internal/storage/format/csvscan"
	"github.com/shardfeed/shardfeed/internal/storage/format/text"
)

// grid provides access by row and column to the fields that a csvscan.Scanner has located.
type grid struct {
	dialect
	width   int      // the number of columns
	content []byte   // the text of the rows, followed by at least csvscan.Window bytes of padding
	starts  []uint32 // the offset of each field in content, in row-major order
	values  []uint64 // scratch space for the parsed values of one column
}

// reset points g at the rows that s has just scanned, which start at the given offset in p.Text.
func (g *grid) reset(s *csvscan.Scanner, d dialect, p *text.Segment, offset int) {
	p.Text = slices.Grow(p.Text, csvscan.Window)
	*g = grid{d, s.Fields, p.Text[offset:cap(p.Text)], s.Starts(g.starts), slices.Grow(g.values[:0], len(s.Ends))[:len(s.Ends)]}
}

// field returns the text of a field without enclosing quotes or padding, and reports whether it was quoted. Doubled
// quotes are not unescaped. An empty unquoted field is nil.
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
	if g.trimTrailingSpace {
		field = bytes.TrimRight(field, " ")
	}
	if len(field) == 0 {
		return nil, false
	}
	return field, false
}

// column returns a view of the given column, starting at the given row.
func (g *grid) column(column, row int) csvscan.Column {
	return csvscan.Column{Text: g.content, Starts: g.starts[row*g.width+column:], Stride: g.width}
}

// parseNumbersFast parses rows [row, end) of a column into g.values, using package csvscan. It stops at the first
// field that csvscan cannot parse as typ, and returns the number of fields parsed. mark is the decimal mark.
func (g *grid) parseNumbersFast(column, row, end int, typ fieldType, mark byte) int {
	switch c := g.column(column, row); typ {
	case typeInt:
		return c.Ints(g.values[row:end])
	case typeFloat:
		return c.Floats(g.values[row:end], mark)
	}
	return 0
}

// fastPathType returns the type and decimal mark with which package csvscan should parse a column of type typ.
// allowedMarks selects the decimal marks that the column accepts; if none applies, the mark is '0', which rejects
// fractions. The type is typeNull if custom null values or a thousands separator rule out csvscan.
func (n *notation) fastPathType(typ fieldType, allowedMarks traits) (fieldType, byte) {
	switch {
	case n.nulls != nil || n.thousands != "":
		return typeNull, 0
	case n.decimalMarkTrait('.')&allowedMarks != 0:
		return typ, '.'
	case n.decimalMarkTrait(',')&allowedMarks != 0:
		return typ, ','
	}
	return typ, '0'
}
