package csv

import (
	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/shards/internal/format"
)

// A stream has the types of its first rows, and can't read earlier rows again. A later value may turn a
// column of integers or nulls into float64, which keeps the meaning of those rows. Any other change is
// a format.TypeError.

const hasMark = hasPoint | hasComma

// widen lets column i of a stream hold a field with the facts t, if that changes no earlier value.
func (d *decoder) widen(i int, t facts, field []byte, line int) {
	c, name := &d.columns[i], d.t.names[i]
	numbers := isFloat.holds() &^ hasMark
	exact := d.t.csv.set.mode.Exact
	if exact { // with these, and with booleans beside numbers, a table may have text
		numbers &^= hasLarge
	}
	was := c.typ
	switch {
	case c.typ == isFloat && c.holds == 0 && t == hasBool && !exact: // the value for their nulls has made booleans float64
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
		d.built[i] = nil // Set converts the column
	}
	doubtful := t&hasComma != 0 || t&hasPoint != 0 && was == isInt
	if mark := thousandsOf(field); doubtful && mark != "" && d.t.notation.decimal == 0 && c.typ == isFloat {
		d.t.notes.add(line, name, twoReadings, field, mark)
	}
}

// misguessed returns the error for a value that lacks the type of the first rows of a stream.
func misguessed(column string, field []byte, typ fieldType) error {
	const text = "column %q: value %.40q does not match type %s, which was inferred from earlier rows of the stream; " +
		"specify the column type in Options.Types"
	return &format.TypeError{Column: column, Err: fault.Optionf(text, column, field, fieldTypes[typ])}
}
