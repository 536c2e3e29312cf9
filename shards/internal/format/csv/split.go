package csv

import (
	"bytes"
	"errors"

	"github.com/shardfeed/shardfeed/shards/internal/format"
)

// maxFields limits the columns of a CSV file, and so the memory that a row takes.
const maxFields = 1 << 18

// quoting says how a file writes a quotation mark in a field.
type quoting int32

const (
	unknownQuotes   quoting = iota // read like doubledQuotes until a row tells
	doubledQuotes                  // "a ""b""", as in RFC 4180
	backslashQuotes                // "a \"b\"", as Spark writes
	bareQuotes                     // a "b": no field is quoted
)

// dialect says how rows consist of fields.
type dialect struct {
	separator byte // a space means any number of spaces
	quoting   quoting
	skipSpace bool // whether spaces at the start of a field are dropped
	padded    bool // likewise, at its end
}

// splitter splits rows into fields.
type splitter struct {
	dialect
	raw bool // whether escaped quotes stay escaped, which saves a copy

	// Of the last row:
	fields   [][]byte // at most maxFields+1. An empty field is nil unless it is quoted.
	enclosed int      // the number of quoted fields
	escaped  bool     // whether a quoted field has a quote
	stray    bool     // whether text follows a closing quote
}

// errRest says that the rest of the file can't be read. It may have many rows, so it isn't
// one that may be skipped.
var errRest = format.Mark(badOption("unterminated quoted field extends to the end of the file; "+
	"add or remove a quote, or set quoting=none in the csv option"), format.ErrRest)

// ended returns a row with its line end, which the last one of a file may lack.
func ended(row []byte) []byte {
	if bytes.HasSuffix(row, newline) {
		return row
	}
	return append(row[:len(row):len(row)], '\n')
}

// multiline reports whether a row has several lines.
func multiline(row []byte) bool { return bytes.IndexByte(row[:len(row)-1], '\n') >= 0 }

// row sets the fields to those of a row.
func (s *splitter) row(text []byte) error {
	if text = ended(text); s.split(text) == len(text) {
		return nil
	} else if multiline(text) {
		return errRest
	}
	return errors.New("unterminated quoted field")
}

// split sets the fields to those of the first row, and returns its length, or -1.
func (s *splitter) split(text []byte) int {
	s.fields = s.fields[:0]
	s.enclosed = 0
	s.escaped = false
	s.stray = false
	separator, skipSpace := s.separator, s.skipSpace || s.separator == ' '
	for i := 0; ; i++ {
		for skipSpace && i < len(text) && text[i] == ' ' {
			i++
		}
		var value []byte
		begin := i
		if i < len(text) && text[i] == '"' && s.quoting != bareQuotes {
			quoted, n := s.quoted(text[i:])
			if n < 0 {
				return -1
			}
			value, i = quoted, i+n
			s.enclosed++
		}
		rest := i
		for i < len(text) && text[i] != separator && text[i] != '\n' {
			i++
		}
		if i == len(text) {
			return -1
		}
		end, last := i, text[i] == '\n'
		if last && end > rest && text[end-1] == '\r' {
			end--
		}
		for (s.padded || value != nil) && end > rest && text[end-1] == ' ' {
			end--
		}
		if end > rest { // any quotes are part of the text
			s.stray, value = s.stray || value != nil, text[begin:end]
		}
		if len(s.fields) <= maxFields && (value != nil || separator != ' ' || len(s.fields) == 0) {
			s.fields = append(s.fields, value)
		}
		if last {
			return i + 1
		}
	}
}

// quoted returns the value between the quote at the start of text and the closing one, and its
// length with both, or -1.
func (s *splitter) quoted(text []byte) ([]byte, int) {
	escape, escaped := byte('"'), false
	if s.quoting == backslashQuotes {
		escape = '\\'
	}
	for i := 1; ; {
		var n int
		if escape == '"' {
			n = bytes.IndexByte(text[i:], '"')
		} else {
			n = bytes.IndexAny(text[i:], `"\`)
		}
		switch i += n; {
		case n < 0 || i+1 == len(text):
			return nil, -1
		case isEscape(text[i:], escape):
			escaped, s.escaped = true, true
			i += 2
		case text[i] != '"':
			i++
		case escaped && !s.raw:
			return withoutEscapes(text[1:i], escape), i + 1
		default:
			return text[1:i], i + 1
		}
	}
}

func isEscape(text []byte, escape byte) bool {
	return text[0] == escape && len(text) > 1 && (text[1] == '"' || text[1] == escape)
}

func withoutEscapes(text []byte, escape byte) []byte {
	value := make([]byte, 0, len(text))
	for i := 0; i < len(text); i++ {
		if isEscape(text[i:], escape) {
			i++
		}
		value = append(value, text[i])
	}
	return value
}

// quotingOf returns the quoting that a row shows, if rows have n fields. s has just split the
// row with doubled quotes, and closed says whether that has found its end.
func (s *splitter) quotingOf(row []byte, closed bool, n int) quoting {
	if closed && !s.stray && len(s.fields) == n {
		switch several := multiline(row); {
		case several && s.separator == '\t' && !s.escaped && linesAreRows(row, n):
			return bareQuotes
		case several || s.escaped:
			return doubledQuotes
		}
		return unknownQuotes
	}
	other := splitter{dialect: s.dialect, raw: true}
	for _, other.quoting = range []quoting{backslashQuotes, bareQuotes} {
		if other.split(row) > 0 && !other.stray && len(other.fields) == n && (other.escaped || other.quoting == bareQuotes && s.separator == '\t') {
			return other.quoting
		}
	}
	return unknownQuotes
}

// linesAreRows reports whether all lines have n fields between tabs, with numbers in the same
// columns. Blank lines don't count.
func linesAreRows(text []byte, n int) bool {
	var first [][]byte
	for line := range bytes.Lines(text) {
		fields := bytes.SplitN(line, []byte{'\t'}, n+1)
		if isBlankLine(line) {
			continue
		} else if len(fields) != n {
			return false
		} else if first == nil {
			first = fields
		}
		for i, field := range fields {
			if isNumeral(first[i]) && isWord(field) || isWord(first[i]) && isNumeral(field) {
				return false
			}
		}
	}
	return n > 1
}
