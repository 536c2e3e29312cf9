package json

import (
	"bytes"
	"cmp"
	"fmt"

	"github.com/shardfeed/shardfeed/internal/encoding/stabletext"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
)

// strayDetector detects a few stray strings in an otherwise numeric column. They deserve a warning, because they
// force the whole column to be read as JSON text.
type strayDetector struct {
	numberCount, stringCount int  // how many values were numeric, and how many were strings; an array counts once
	hasDistinctStrings       bool // whether the strings are not all equal
	hasOtherTypes            bool // whether the column also contains objects, booleans or non-numeric arrays
	first                    strayString
}

// strayString is a JSON string found in a numeric column, including its quotes, and its location.
type strayString struct {
	text, file string
	row, line  int // line is 0 if the JSON is embedded in another file format
}

// add counts the JSON value that o has just consumed, which starts at offset begin in o.text.
func (s *strayDetector) add(o *Decoder, begin int) {
	text := bytes.TrimSpace(o.text[begin:o.pos])
	switch {
	case s.hasOtherTypes:
	case text[0] == 't' || text[0] == 'f' || text[0] == '[' && bytes.ContainsAny(text, `{"`):
		s.hasOtherTypes = true
	case text[0] == '"':
		s.addString(o, begin, text)
	case text[0] != '[' || bytes.ContainsAny(text, "0123456789"):
		s.numberCount++
	}
}

// addString counts the quoted string text, found at offset begin in o.text. It keeps the earliest string in the
// dataset as an example for the warning.
func (s *strayDetector) addString(o *Decoder, begin int, text []byte) {
	text = text[:min(len(text), 40)]
	s.stringCount++
	s.hasDistinctStrings = s.hasDistinctStrings || s.stringCount > 1 && string(text) != s.first.text
	row := o.rows.Row()
	if s.stringCount > 1 && cmp.Or(cmp.Compare(o.rows.File(), s.first.file), cmp.Compare(row, s.first.row)) >= 0 {
		return
	}
	s.first = strayString{text: string(text), file: o.rows.File(), row: row}
	if o.line > 0 {
		s.first.line = o.line + bytes.Count(o.text[:begin], newline)
	}
}

// warning returns a warning if the column is numeric except for a few strings, and "" otherwise. It uses the same
// thresholds as the CSV reader.
func (s *strayDetector) warning(column string) string {
	few := s.numberCount >= 10*s.stringCount || s.numberCount > s.stringCount && !s.hasDistinctStrings
	if s.hasOtherTypes || s.stringCount == 0 || !few {
		return ""
	}
	where := fmt.Sprintf("line %d", s.first.line)
	if s.first.line == 0 {
		where = fmt.Sprintf("row %d", s.first.row)
	}
	word := bytes.ToValidUTF8([]byte(s.first.text), nil)
	// The warning is part of the plan, and thus of a cache key.
	return stabletext.Sprintf("column %q: value %s in %s of %s causes this mostly numeric column to be read as JSON; "+
		"replace the value with an unquoted number or null, or quote all values if the column is text",
		column, word, where, s.first.file)
}

// decodeNonNumericArray stores an array that is not a rectangular array of numbers in m's column as JSON text. It
// warns if the column's earlier arrays were numeric and this one contains exactly one string.
func (o *Decoder) decodeNonNumericArray(m *member, depth int) error {
	before := o.rows.Lookup(m.column)
	wereNumbers := before != nil && before.Kind == ipcfile.Number && before.Ragged()
	if err := o.decodeAsJSON(m, depth); err != nil || !wereNumbers {
		return err
	}
	pieces := bytes.Split(o.scratch, []byte(`"`))
	if len(pieces) == 3 && !bytes.Contains(pieces[0], []byte("{")) {
		o.warn(fmt.Sprintf("column %q: string %.40q in a list of numbers is not a number, so the whole column "+
			"has to be read as JSON text; replace the string with a number, or remove it", m.column, pieces[1]))
	}
	return nil
}
