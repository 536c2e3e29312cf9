package csv

import (
	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/storage/format"
)

// A stream infers its column types from its first rows, and cannot reread earlier rows. A later value may widen an
// integer or all-null column to float64, which preserves the meaning of the earlier rows. Any other type change is a
// format.TypeError.

const hasDecimalMark = hasPoint | hasComma

// widenType widens the type of column i while streaming, so that it accepts field, whose traits are t. It leaves the
// type unchanged if widening would alter an earlier value.
func (d *decoder) widenType(i int, t traits, field []byte, line int) error {
	c, name := &d.columns[i], d.t.names[i]
	numbers := typeFloat.allowedTraits() &^ hasDecimalMark
	if !d.t.csv.set.trustsIndex {
		numbers &^= hasPadding
	}
	exact := d.t.csv.set.mode.Exact
	if exact { // without streaming, large numbers (or booleans among numbers) may turn the column into text
		numbers &^= hasLarge
	}
	switch {
	// A boolean column that is float64 because of its fill value for nulls.
	case c.typ == typeFloat && c.allowed == 0 && t == hasBool && !exact:
		c.allowed = hasBool
	case t&^typeFloat.allowedTraits() != 0 || c.allowed&(hasDecimalMark|hasBool) != 0:
		return nil
	case c.typ == typeFloat && c.allowed == 0:
		c.allowed = numbers | t&hasDecimalMark
	case c.typ == typeFloat:
		c.allowed |= t & hasDecimalMark
	case c.typ == typeNull || c.typ == typeInt:
		if before := d.rows.Lookup(name); t&hasInexact != 0 || before != nil && !before.Fits(batch.Float64) {
			return nil
		}
		c.typ = typeFloat
		c.allowed = numbers&^hasInexact | t&hasDecimalMark
		d.builders[i] = nil // Rows.Set converts the column
	}
	mayBeGrouped := t&hasDecimalMark != 0 && d.t.notation.decimal == 0 && guessThousandsSeparator(field) != ""
	if !mayBeGrouped || c.typ != typeFloat || d.t.csv.set.trustsIndex {
		return nil
	}
	marks, err := d.marks()
	if err == nil && t&marks == 0 {
		d.failColumn(i, d.t.ambiguousMarkError(name, savedText{field, line}))
	}
	return err
}

// streamTypeError returns the error for a field that does not match typ, the type inferred from the first rows of a
// stream.
func streamTypeError(column string, field []byte, typ fieldType) error {
	const text = "column %q: value %.40q does not match type %s, which was inferred from earlier rows of the stream; " +
		"specify the column type in Options.Types"
	return &format.TypeError{Column: column, Err: fault.Optionf(text, column, field, fieldTypeNames[typ])}
}
