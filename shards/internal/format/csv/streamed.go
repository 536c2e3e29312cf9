package csv

import (
	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/shards/internal/format"
)

// A stream infers its column types from its first rows, and cannot reread earlier rows. A later value may widen an
// integer or all-null column to float64, which preserves the meaning of the earlier rows. Any other type change is a
// format.TypeError.

const hasMark = hasPoint | hasComma

// widenType widens the type of column i while streaming, so that it accepts field, whose traits are t. It leaves the
// type unchanged if widening would alter an earlier value.
func (d *decoder) widen(i int, t facts, field []byte, line int) {
	c, name := &d.columns[i], d.t.names[i]
	numbers := isFloat.holds() &^ hasMark
	exact := d.t.csv.set.mode.Exact
	if exact { // without streaming, large numbers (or booleans among numbers) may turn the column into text
		numbers &^= hasLarge
	}
	was := c.typ
	switch {
	// A boolean column that is float64 because of its fill value for nulls.
	case c.typ == isFloat && c.holds == 0 && t == hasBool && !exact:
		c.holds = hasBool
	case t&^isFloat.holds() != 0 || c.holds&(hasMark|hasBool) != 0:
		return
	case c.typ == isFloat && c.holds == 0:
		c.holds = numbers | t&hasMark
	case c.typ == isFloat:
		c.holds |= t & hasMark
	case c.typ == isNull || c.typ == isInt:
		if before := d.rows.Lookup(name); t&hasInexact != 0 || before != nil && !before.Fits(batch.Float64) {
			return
		}
		c.typ = isFloat
		c.holds = numbers&^hasInexact | t&hasMark
		d.built[i] = nil // Rows.Set converts the column
	}
	doubtful := t&hasComma != 0 || t&hasPoint != 0 && was == isInt
	guessesDecimalMark := d.t.notation.decimal == 0 && c.typ == isFloat
	if mark := thousandsOf(field); doubtful && mark != "" && guessesDecimalMark {
		d.t.notes.add(line, name, twoReadings, field, mark)
	}
}

// streamTypeError returns the error for a field that does not match typ, the type inferred from the first rows of a
// stream.
func misguessed(column string, field []byte, typ fieldType) error {
	const text = "column %q: value %.40q does not match type %s, which was inferred from earlier rows of the stream; " +
		"specify the column type in Options.Types"
	return &format.TypeError{Column: column, Err: fault.Optionf(text, column, field, fieldTypes[typ])}
}
