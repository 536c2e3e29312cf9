package csv

import (
	"encoding/binary"
	"math"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
)

// lateColumn infers the type of a column that the first rows of a stream lack (see format.Mode.IsLate). Its cells are
// decoded as text, which never fails, and are then parsed block by block. The program may not use the column, so a
// conflict of types only makes the column unreadable.
type lateColumn struct {
	notation *notation
	seen     traits // the traits of the file's cells so far
	hasMark  bool   // whether a cell had a decimal mark that cannot be a thousands separator
	isParsed bool   // whether an earlier block was returned as numbers or booleans
}

// newLateColumns returns the late columns of the file that t reads, by name.
func newLateColumns(t *rowReader) map[string]*lateColumn {
	columns := map[string]*lateColumn{}
	for _, name := range t.names {
		if isLate := t.csv.set.mode.IsLate; isLate != nil && isLate(name) {
			columns[name] = &lateColumn{notation: &t.notation}
		}
	}
	return columns
}

// parse converts text, the column's next block, to the type of the cells so far.
func (l *lateColumn) parse(text format.Column) format.Column {
	for row := range text.Rows {
		field := text.Row(row).Data
		t, _, _ := l.notation.parse(field)
		l.seen |= t
		l.hasMark = l.hasMark || t&hasDecimalMark != 0 && guessThousandsSeparator(field) == ""
	}
	typ := l.seen.inferredType()
	isAmbiguous := typ == typeFloat && l.seen&hasDecimalMark != 0 && l.notation.decimal == 0 && !l.hasMark
	switch {
	case isAmbiguous:
		return format.UnreadableColumn(text.Name, text.Rows, optionErrorf("the values may be fractions, or integers with a "+
			"thousands separator; set decimal or thousands in the csv option"))
	case typ == typeText && l.isParsed:
		return format.UnreadableColumn(text.Name, text.Rows, optionErrorf("the values do not match the type of earlier rows; "+
			"specify the column type in Options.Types"))
	case typ == typeText:
		return text
	case typ == typeNull:
		return format.Nulls(text.Name, text.Rows)
	}
	l.isParsed = true
	return l.convert(text, typ)
}

// numberTypes maps the field types other than text to their element types.
var numberTypes = map[fieldType]batch.Type{typeBool: batch.Uint8, typeInt: batch.Int64, typeUint: batch.Uint64, typeFloat: batch.Float64}

// convert parses the cells of text as typ, which must accept all of them.
func (l *lateColumn) convert(text format.Column, typ fieldType) format.Column {
	c := format.NumberColumn(text.Name, numberTypes[typ])
	if typ == typeBool {
		c.Kind = ipcfile.Bool
	}
	c.Rows, c.Null = text.Rows, make([]bool, text.Rows)
	for row := range text.Rows {
		t, bits, float := l.notation.parse(text.Row(row).Data)
		c.Null[row] = t == 0
		switch typ {
		case typeBool:
			c.Data = append(c.Data, byte(bits))
		case typeFloat:
			c.Data = binary.NativeEndian.AppendUint64(c.Data, math.Float64bits(float))
		default:
			c.Data = binary.NativeEndian.AppendUint64(c.Data, bits)
		}
	}
	return c
}
