package csv

import (
	"context"

	"github.com/shardfeed/shardfeed/internal/storage/format"
)

// inferColumnType returns the rules for parsing a column whose values have the traits all. A value that would have given
// the column another type is a mismatch. fault is the reason why the column cannot be read, or nil.
func (t *rowReader) inferColumnType(ctx context.Context, name string, all traits, fault error) columnType {
	set := t.csv.set
	c := columnType{typ: all.inferredType(), isInferred: true, fault: fault}
	if set.isOldIndex { // the index has stored the type
		c.typ, c.fault = all.fieldType(), nil
	} else if _, isDeclared := set.types[name]; !isDeclared && set.wanted.Has(name) {
		t.noteChangedType(ctx, name, all)
	}
	c.allowed = c.typ.allowedTraits()
	if c.typ == typeFloat {
		c.allowed &^= hasInexact | hasDecimalMark&^all
	}
	if c.typ == typeText || set.isOldIndex {
		return c
	}
	c.allowed &^= hasPadding
	if c.typ != typeFloat && !set.mode.Streamed { // a stream can't wait to see whether a later value has three digits
		c.allowed &^= hasLeadingZeros &^ all
		c.isTwoDigits = c.typ == typeInt && all&hasLeadingZeros != 0
	}
	return c
}

// noteChangedType records a correction if v0.12.0 gave another type to a column whose values have the traits all.
func (t *rowReader) noteChangedType(ctx context.Context, name string, all traits) {
	switch typ := all.fieldType(); {
	case t.csv.set.textColumns[name] && !t.csv.set.mode.Streamed: // another file has always made the column text
	case typ != typeText && all.isPaddedID():
		format.NoteCorrection(ctx, "a CSV column of zero-padded IDs such as 007 is now text")
	case typ == typeFloat && all&hasComma != 0 && t.notation.decimal == 0 && t.separator == '\t':
		format.NoteCorrection(ctx, "a column with decimal commas between tabs now contains numbers")
	}
}
