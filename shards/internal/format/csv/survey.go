package csv

import (
	"bytes"
	"context"
	"io"

	"github.com/shardfeed/shardfeed/shards/internal/format/text"
)

// survey describes the columns in about the next limit bytes. first is the line of the first row.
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
			continue // reading the row returns the error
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

// columnSurvey describes the values of a column.
type columnSurvey struct {
	facts          facts
	numbers, words int
	prose          int  // the words that aren't formatted numbers, up to maxProse+1
	various        bool // whether the words differ
	fractions      bool // whether a decimal mark can't be a thousands separator

	word, formatted, large, marked heldRow // the first such values
}

// maxProse is the number of words after which a column isn't searched for formatted numbers.
const maxProse = 100

// isText reports whether further values don't matter.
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

// addAll adds the rows of a column, which begin in these lines. It only counts the plain numbers
// that can't change the type or the warnings.
func (c *columnSurvey) addAll(n *notation, g *grid, column int, lines []int) {
	plain, mark := n.plain(isInt, 0)
	if c.fractions {
		plain, mark = n.plain(isFloat, c.facts)
	}
	for row := 0; row < len(lines) && !c.isText(); row++ {
		end := row + g.plainNumbers(column, row, len(lines), plain, mark)
		for ; row < end && plain == isInt; row++ {
			v := g.values[row]
			if v+1<<53 > 1<<54 { // float64 may round it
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
