package json

import (
	"bytes"
	"cmp"
	"fmt"

	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// strays finds a few words among the numbers of a member, which make it stay JSON.
type strays struct {
	numbers, words int  // values; a list counts as one
	various        bool // whether the words differ
	others         bool // whether it has objects, booleans or lists of texts, too
	first          strayWord
}

// strayWord is a JSON string, including its quotes, and its location.
type strayWord struct {
	text, file string
	row, line  int // line is 0 if the JSON is only a part of its file
}

// add adds the value that o has read from begin on.
func (s *strays) add(o *Objects, begin int) {
	text := bytes.TrimSpace(o.text[begin:o.at])
	switch {
	case s.others:
	case text[0] == 't' || text[0] == 'f' || text[0] == '[' && bytes.ContainsAny(text, `{"`):
		s.others = true
	case text[0] == '"':
		s.addWord(o, begin, text)
	case text[0] != '[' || bytes.ContainsAny(text, "0123456789"):
		s.numbers++
	}
}

// addWord adds a text, with its quotes.
func (s *strays) addWord(o *Objects, begin int, text []byte) {
	text = text[:min(len(text), 40)]
	s.words++
	s.various = s.various || s.words > 1 && string(text) != s.first.text
	row := o.rows.Row()
	if s.words > 1 && cmp.Or(cmp.Compare(o.rows.File(), s.first.file), cmp.Compare(row, s.first.row)) >= 0 {
		return
	}
	s.first = strayWord{text: string(text), file: o.rows.File(), row: row}
	if o.line > 0 {
		s.first.line = o.line + bytes.Count(o.text[:begin], newline)
	}
}

// note returns the warning for a column, or "". The shares are those of CSV.
func (s *strays) note(column string) string {
	few := s.numbers >= 10*s.words || s.numbers > s.words && !s.various
	if s.others || s.words == 0 || !few {
		return ""
	}
	where := fmt.Sprintf("line %d", s.first.line)
	if s.first.line == 0 {
		where = fmt.Sprintf("row %d", s.first.row)
	}
	word := bytes.ToValidUTF8([]byte(s.first.text), nil)
	return fmt.Sprintf("column %q: value %s in %s of %s causes this mostly numeric column to be read as JSON; "+
		"replace the value with an unquoted number or null, or quote all values if the column is text",
		column, word, where, s.first.file)
}

// otherList reads a list that doesn't have only numbers. It warns if the earlier lists had, and this
// one has a single word.
func (o *Objects) otherList(m *member, depth int) error {
	before := o.rows.Lookup(m.column)
	wereNumbers := before != nil && before.Kind == ipcfile.Number && before.Ragged()
	if err := o.asJSON(m, depth); err != nil || !wereNumbers {
		return err
	}
	around := bytes.Split(o.scratch, []byte(`"`))
	if len(around) == 3 && !bytes.Contains(around[0], []byte("{")) {
		o.warn(fmt.Sprintf("column %q: string %.40q in a list of numbers is not a number, so the whole column "+
			"has to be read as JSON text; replace the string with a number, or remove it", m.column, around[1]))
	}
	return nil
}
