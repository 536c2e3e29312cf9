package json

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"iter"
	"slices"
	"strconv"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/storage/format/text"
)

// fileLayout describes how a JSON file arranges its rows.
type fileLayout struct {
	field, orient string
	isJSONLines   bool     // whether the file extension indicates JSON Lines
	numMembers    int      // the number of members in the outer object
	columnNames   []string // the column names in pandas' "split" layout
	hasSchema     bool     // whether the file has the schema of pandas' "table" layout
	primaryKey    []string // the primary key columns listed in that schema
}

// orients lists the valid values of Options.Orient: the layouts of DataFrame.to_json, and "row", in which each object
// is one row.
var orients = []string{"records", "columns", "index", "split", "table", "values", "row"}

// arrayLinesAdvice is the advice for a file that continues after a top-level array.
const arrayLinesAdvice = `a row of JSON Lines must be an object, so if each line is an array, ` +
	`set Options.Format to "text" and parse the lines yourself`

// iterRecords returns a pull iterator over the rows in s. next returns each row as the text of a JSON object, and
// io.EOF after the last row. The caller must call stop when it is done.
func (l *fileLayout) iterRecords(s *tokenReader) (next func(context.Context) ([]byte, error), stop func()) {
	pull, stop := iter.Pull(func(yield func([]byte) bool) {
		emit := func(row []byte) {
			if s.err == nil && !yield(row) {
				s.err = io.EOF
			}
		}
		for s.peek(); s.err == nil && len(s.Text) > 0; s.peek() {
			isArray := s.peek() == '['
			s.readAtPath(l.field, func() { l.emitRows(s, emit) })
			if l.field != "" || s.peek() == 0 {
				continue
			}
			advice := "for JSON Lines, write one object per line and omit Options.Orient"
			if isArray {
				advice = arrayLinesAdvice
			}
			s.fail(fault.Optionf("unexpected data after the first JSON value; %s", advice))
		}
	})
	return func(context.Context) ([]byte, error) {
		if row, ok := pull(); ok {
			return row, nil
		} else if s.err != nil {
			return nil, s.err
		}
		return nil, io.EOF
	}, stop
}

func (l *fileLayout) emitRows(s *tokenReader, emit func([]byte)) {
	switch l.orient {
	case "row":
		emit(s.readValue())
	case "columns":
		transpose(s, emit)
	case "split", "table":
		s.readAtPath("data", func() { l.emitEntries(s, emit) })
	default:
		l.emitEntries(s, emit)
	}
}

// unnamedIndex matches the default names that pandas assigns to an unnamed index.
var unnamedIndex = lazy.Regexp(`^(index|level_\d+)$`)

// emitEntries consumes the next JSON array or object, and calls emit with each of its entries as one row.
func (l *fileLayout) emitEntries(s *tokenReader, emit func([]byte)) {
	var row objectBuilder
	var objects, labeled, begun bool
	for key := range s.entries {
		kind := s.peek()
		if !begun {
			objects = kind == '{'
			labeled = isRowLabel(key)
			begun = true
		}
		needsRewrite := kind == '{' && (labeled || l.orient == "table")
		if objects && !needsRewrite {
			emit(s.readValue())
			continue
		}
		row = row[:0]
		if kind == '{' || kind == '[' {
			l.addCells(s, &row)
		} else {
			row.add("text", s.readValue()) // the column name that Hugging Face Datasets uses
		}
		if labeled {
			row.addLabel(key)
		}
		emit(row.finish())
	}
}

// addCells consumes the next JSON array or object, and adds each of its entries to row as one column value.
func (l *fileLayout) addCells(s *tokenReader, row *objectBuilder) {
	n, list := 0, s.peek() == '['
	for key := range s.entries {
		if list && l.orient == "split" && n < len(l.columnNames) {
			key = l.columnNames[n]
		} else if list {
			key = strconv.Itoa(n)
		}
		value := s.readValue()
		if !slices.Contains(l.primaryKey, key) || !unnamedIndex().MatchString(key) {
			row.add(key, value)
		}
		n++
		if len(*row) > text.MaxLine {
			s.fail(fmt.Errorf("the row exceeds the size limit of %d bytes", text.MaxLine))
		}
	}
	if l.orient == "split" && n != len(l.columnNames) {
		s.fail(fmt.Errorf("the row has %d values, but there are %d columns", n, len(l.columnNames)))
	}
}

// maxTransposeBytes limits the amount of JSON text that transpose holds in memory.
const maxTransposeBytes = 256 << 20

// transpose consumes a column-oriented JSON object, in which each member is a column, and calls emit with each row as
// a JSON object.
func transpose(s *tokenReader, emit func([]byte)) {
	var names []string
	var columns []scanner
	size := 0
	for name := range s.entries {
		first := s.peek()
		text := s.readValue() // reports a file that ends here as truncated
		if first != '{' && first != '[' {
			s.fail(fault.Optionf("column %q is not a JSON array or object; check Options.Orient", name))
		}
		size += len(text)
		if size > maxTransposeBytes || len(names) == maxColumns {
			s.fail(fmt.Errorf("column-oriented JSON is limited to %d bytes and %d columns; save the data as JSON Lines",
				maxTransposeBytes, maxColumns))
			return
		}
		names, columns = append(names, name), append(columns, scanner{text: bytes.Clone(text), lenient: true})
	}
	var row objectBuilder
	for n, labeled := 0, false; s.err == nil; n++ {
		var label []byte
		row = row[:0]
		for i := range columns {
			key, value, err := columns[i].nextEntry()
			if i == 0 {
				label = key
			} else if err == nil && (!bytes.Equal(key, label) || (value == nil) != (len(row) == 0)) {
				err = fault.Optionf("all columns in column-oriented JSON must have the same length and row labels, " +
					"but this one differs from the first column; check Options.Orient")
			}
			if err != nil {
				s.fail(fmt.Errorf("column %q: row %d: %w", names[i], n, err))
			} else if value != nil {
				row.add(names[i], value)
			}
		}
		if len(row) == 0 {
			return
		}
		labeled = labeled || n == 0 && isRowLabel(string(label))
		if labeled {
			row.addLabel(string(label))
		}
		emit(row.finish())
	}
}

// nextEntry returns the next key and value from s.text, which must be a single JSON array or object. key is nil for
// arrays, and value is nil after the last entry.
func (s *scanner) nextEntry() (key, value []byte, err error) {
	first := s.pos == 0
	s.pos = max(s.pos, 1)
	if s.peek() == s.text[0]+2 {
		return nil, nil, nil
	}
	if !first && !s.skipEither(',', ',') {
		return nil, nil, s.syntaxError("a comma")
	}
	if s.text[0] == '{' {
		if key, err = s.readKey(); err != nil {
			return nil, nil, err
		}
	}
	begin := s.pos
	err = s.skipValue()
	return key, s.text[begin:s.pos], err
}

// isRowLabel reports whether a row's key is a label worth keeping, that is, neither empty nor an integer.
func isRowLabel(key string) bool {
	_, err := strconv.ParseInt(key, 10, 64)
	return key != "" && err != nil
}

// objectBuilder builds the text of a JSON object one member at a time.
type objectBuilder []byte

func (o *objectBuilder) add(key string, value []byte) {
	*o = append(append(appendQuoted(append(*o, ','), key), ':'), value...)
}

func (o *objectBuilder) addLabel(key string) { o.add("__key__", appendQuoted(nil, key)) }

func (o objectBuilder) finish() []byte {
	if len(o) == 0 {
		return []byte("{}")
	}
	o[0] = '{'
	return append(o, '}')
}

// appendQuoted appends text to dst as a quoted JSON string.
func appendQuoted(dst []byte, text string) []byte {
	dst = append(dst, '"')
	for _, c := range []byte(text) {
		if c < ' ' || c == '"' || c == '\\' {
			dst = fmt.Appendf(dst, `\u%04x`, c)
		} else {
			dst = append(dst, c)
		}
	}
	return append(dst, '"')
}
