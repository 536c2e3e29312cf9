package csv

import (
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// inferColumnType returns the rules for parsing a column whose values have the traits all. A value that would have given
// the column another type is a mismatch. fault is the reason why the column cannot be read, or nil.
func (t *rowReader) inferColumnType(notes note.Sink, name string, all traits, fault error) columnType {
	set := t.csv.set
	c := columnType{typ: all.inferredType(), isInferred: true, fault: fault}
	if set.trustsIndex { // the index has stored the type
		c.typ, c.fault = all.fieldType(), nil
	} else if _, isDeclared := set.types[name]; !isDeclared && set.wanted.Has(name) {
		t.noteChangedType(notes, name, all)
	}
	c.allowed = c.typ.allowedTraits()
	if c.typ == typeFloat {
		c.allowed &^= hasInexact | hasDecimalMark&^all
	}
	if c.typ == typeText || set.trustsIndex {
		return c
	}
	c.allowed &^= hasPadding
	if c.typ != typeFloat && !set.mode.Streamed { // a stream can't wait to see whether a later value has three digits
		c.allowed &^= hasLeadingZeros &^ all
		c.isTwoDigits = c.typ == typeInt && all&hasLeadingZeros != 0
	}
	return c
}
