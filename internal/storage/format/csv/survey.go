package csv

import (
	"bytes"
	"context"
	"io"

	"github.com/shardfeed/shardfeed/internal/storage/format/text"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// collectStats reads about limit bytes of rows, and returns per-column statistics for type inference. firstLine is
// the line number of the first row read.
func (t *rowReader) collectStats(ctx context.Context, notes note.Sink, limit int) (columns []columnStats, firstLine int, err error) {
	columns = make([]columnStats, len(t.names))
	s := splitter{dialect: t.dialect, keepEscapes: true}
	var run text.Segment
	var grid grid
	for read := 0; read < limit; {
		row, err := t.next(ctx, notes)
		if err == io.EOF {
			break
		} else if err != nil {
			return nil, 0, err
		} else if read == 0 {
			firstLine = t.Line
		}
		read += len(row)
		if s.splitRow(row) != nil || len(s.fields) != len(t.names) {
			continue // the error is reported when the row is decoded
		}
		for i, field := range s.fields {
			columns[i].add(&t.notation, field, t.Line)
		}
		run = text.Segment{Text: run.Text[:0], Ends: run.Ends[:0], Lines: run.Lines[:0]}
		if read < limit {
			t.appendRowsFast(&run, min(limit-read, max(runBytes, runRows*len(row))))
		}
		read += len(run.Text)
		if len(run.Ends) > 0 {
			grid.reset(&t.scanner, s.dialect, &run, 0)
			for i := range columns {
				columns[i].addColumn(&t.notation, &grid, i, run.Lines)
			}
		}
	}
	return columns, firstLine, nil
}

// columnStats summarizes the values of a CSV column, for type inference and warnings.
type columnStats struct {
	traits                 traits
	numberCount, textCount int
	plainTextCount         int  // the number of text values that are not formatted numbers, capped at maxPlainTexts+1
	hasDistinctTexts       bool // whether the text values are not all equal
	hasDefiniteFraction    bool // whether a value has a decimal mark that cannot be a thousands separator

	// Examples for warnings: the first text value, formatted number (such as "$5"), very large number, and number
	// with a decimal mark.
	firstText, firstFormatted, firstLarge, firstDecimal savedText
}

// maxPlainTexts is the number of ordinary text values after which a column is no longer searched for formatted
// numbers.
const maxPlainTexts = 100

// isClearlyText reports whether the column has so many text values that further values need not be examined.
func (c *columnStats) isClearlyText() bool { return c.textCount > 100 && c.textCount > c.numberCount }

func (c *columnStats) add(n *notation, field []byte, line int) {
	if c.isClearlyText() {
		return
	}
	keep := func(first *savedText) {
		if first.line == 0 {
			*first = savedText{bytes.Clone(field[:min(len(field), 64)]), line}
		}
	}
	t, _, value := n.parse(field)
	c.traits |= t
	if t&hasInteger != 0 && value >= 100 {
		c.traits |= hasHundreds
	}
	if t == hasText {
		keep(&c.firstText)
		c.textCount++
		c.hasDistinctTexts = c.hasDistinctTexts || !bytes.Equal(field, c.firstText.text)
		switch {
		case c.plainTextCount > maxPlainTexts:
		case isFormattedNumber(field):
			keep(&c.firstFormatted)
		default:
			c.plainTextCount++
		}
	} else if t&hasNumber != 0 {
		c.numberCount++
	}
	if t&hasLarge != 0 {
		keep(&c.firstLarge)
	}
	if t&(hasPoint|hasComma) != 0 && !c.hasDefiniteFraction {
		keep(&c.firstDecimal)
		c.hasDefiniteFraction = n.decimal != 0 || guessThousandsSeparator(field) == ""
	}
}

// addColumn adds all values in the given column of g to the statistics. lines holds each row's line number. Simple
// numbers that cannot affect the type or the warnings are parsed in bulk, and only counted.
func (c *columnStats) addColumn(n *notation, g *grid, column int, lines []int) {
	fastType, mark := n.fastPathType(typeInt, 0)
	if c.hasDefiniteFraction {
		fastType, mark = n.fastPathType(typeFloat, c.traits)
	}
	largest := int64(0)
	for row := 0; row < len(lines) && !c.isClearlyText(); row++ {
		end := row + g.parseNumbersFast(column, row, len(lines), fastType, mark)
		for ; row < end && fastType == typeInt; row++ {
			v := g.values[row]
			if v+1<<53 > 1<<54 { // float64 may round this integer
				fastType, end = typeNull, row
				break
			}
			c.traits, c.numberCount = c.traits|hasInteger|hasMinus*traits(v>>63), c.numberCount+1
			largest = max(largest, int64(v))
		}
		c.numberCount, row = c.numberCount+end-row, end
		if row < len(lines) {
			field, _ := g.field(column, row)
			c.add(n, field, lines[row])
		}
	}
	if largest >= 100 {
		c.traits |= hasHundreds
	}
}
