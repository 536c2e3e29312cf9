package csv

import (
	"bytes"
	"context"
	"io"

	"github.com/shardfeed/shardfeed/shards/internal/format/text"
)

// collectStats reads about limit bytes of rows, and returns per-column statistics for type inference. firstLine is
// the line number of the first row read.
func (t *table) survey(ctx context.Context, limit int) (columns []columnSurvey, first int, err error) {
	columns = make([]columnSurvey, len(t.names))
	s := splitter{dialect: t.dialect, raw: true}
	var run text.Passage
	var grid grid
	for read := 0; read < limit; {
		row, err := t.next(ctx)
		if err == io.EOF {
			break
		} else if err != nil {
			return nil, 0, err
		} else if read == 0 {
			first = t.Line
		}
		read += len(row)
		if s.row(row) != nil || len(s.fields) != len(t.names) {
			continue // the error is reported when the row is decoded
		}
		for i, field := range s.fields {
			columns[i].add(&t.notation, field, t.Line)
		}
		run = text.Passage{Text: run.Text[:0], Ends: run.Ends[:0], Lines: run.Lines[:0]}
		if read < limit {
			t.regularRows(&run, min(limit-read, max(runBytes, runRows*len(row))))
		}
		read += len(run.Text)
		if len(run.Ends) > 0 {
			grid.locate(&t.scanner, s.dialect, &run, 0)
			for i := range columns {
				columns[i].addAll(&t.notation, &grid, i, run.Lines)
			}
		}
	}
	return columns, first, nil
}

// columnStats summarizes the values of a CSV column, for type inference and warnings.
type columnSurvey struct {
	facts          facts
	numbers, words int
	prose          int  // the number of text values that are not formatted numbers, capped at maxPlainTexts+1
	various        bool // whether the text values are not all equal
	fractions      bool // whether a value has a decimal mark that cannot be a thousands separator

	// Examples for warnings: the first text value, formatted number (such as "$5"), very large number, and number
	// with a decimal mark.
	word, formatted, large, marked heldRow
}

// maxPlainTexts is the number of ordinary text values after which a column is no longer searched for formatted
// numbers.
const maxProse = 100

// isClearlyText reports whether the column has so many text values that further values need not be examined.
func (c *columnSurvey) isText() bool { return c.words > 100 && c.words > c.numbers }

func (c *columnSurvey) add(n *notation, field []byte, line int) {
	if c.isText() {
		return
	}
	keep := func(first *heldRow) {
		if first.line == 0 {
			*first = heldRow{bytes.Clone(field[:min(len(field), 64)]), line}
		}
	}
	t, _, _ := n.parse(field)
	c.facts |= t
	if t == hasWord {
		keep(&c.word)
		c.words++
		c.various = c.various || !bytes.Equal(field, c.word.text)
		switch {
		case c.prose > maxProse:
		case isFormatted(field):
			keep(&c.formatted)
		default:
			c.prose++
		}
	} else if t&hasNumber != 0 {
		c.numbers++
	}
	if t&hasLarge != 0 {
		keep(&c.large)
	}
	if t&(hasPoint|hasComma) != 0 && !c.fractions {
		keep(&c.marked)
		c.fractions = n.decimal != 0 || thousandsOf(field) == ""
	}
}

// addColumn adds all values in the given column of g to the statistics. lines holds each row's line number. Simple
// numbers that cannot affect the type or the warnings are parsed in bulk, and only counted.
func (c *columnSurvey) addAll(n *notation, g *grid, column int, lines []int) {
	plain, mark := n.plain(isInt, 0)
	if c.fractions {
		plain, mark = n.plain(isFloat, c.facts)
	}
	for row := 0; row < len(lines) && !c.isText(); row++ {
		end := row + g.plainNumbers(column, row, len(lines), plain, mark)
		for ; row < end && plain == isInt; row++ {
			v := g.values[row]
			if v+1<<53 > 1<<54 { // float64 may round this integer
				plain, end = isNull, row
				break
			}
			c.facts, c.numbers = c.facts|hasInteger|hasMinus*facts(v>>63), c.numbers+1
		}
		c.numbers, row = c.numbers+end-row, end
		if row < len(lines) {
			field, _ := g.field(column, row)
			c.add(n, field, lines[row])
		}
	}
}
