package csv

import (
	"bytes"
	"errors"

	"github.com/shardfeed/shardfeed/internal/storage/format"
)

// maxFields limits the number of columns in a CSV file, which bounds the memory used per row.
const maxFields = 1 << 18

// quoting is the convention that a CSV file uses for quotation marks inside fields. The order of the constants
// matters: until the style is settled, a row can change it only to a later one.
type quoting int32

const (
	unknownQuotes         quoting = iota // treated as doubledQuotes until a row reveals the style
	unknownEscapes                       // like unknownQuotes, but bareQuotes is ruled out
	doubledQuotes                        // "a ""b""", as in RFC 4180
	likelyBackslashQuotes                // treated as backslashQuotes, although all rows so far also fit doubledQuotes
	backslashQuotes                      // "a \"b\"", as Spark writes
	bareQuotes                           // a "b": no field is quoted
)

func (q quoting) usesBackslash() bool { return q == backslashQuotes || q == likelyBackslashQuotes }

// isSettled reports whether later rows can no longer change the style.
func (q quoting) isSettled() bool { return q == doubledQuotes || q >= backslashQuotes }

// doubleColon stands for the separator "::" of MovieLens. Its value is a byte that cannot be a separator itself.
const doubleColon = '\r'

// separatorText returns separator as it is written in a file.
func separatorText(separator byte) string {
	if separator == doubleColon {
		return "::"
	}
	return string([]byte{separator})
}

// dialect specifies how CSV rows are split into fields.
type dialect struct {
	separator         byte // a space matches any run of spaces; see also doubleColon
	tabsSeparate      bool // whether tabs count as spaces; only set if the separator is a space
	quoting           quoting
	skipSpace         bool // whether leading spaces are removed from fields
	trimTrailingSpace bool // whether trailing spaces are removed from fields
}

// splitter splits CSV rows into fields.
type splitter struct {
	dialect
	keepEscapes bool // whether to leave escaped quotes as they are, which avoids a copy
	isStrict    bool // whether a quote in an unquoted field sets hasTextAfterQuote

	// The results for the most recently split row:
	fields            [][]byte // at most maxFields+1 fields; an empty unquoted field is nil
	numQuoted         int      // the number of quoted fields
	hasEscape         bool     // whether a quoted field contains an escape sequence
	hasTextAfterQuote bool     // whether text follows a closing quote
	hasLoneBackslash  bool     // whether a quoted field contains a backslash that could escape, but does not
}

// errUnterminatedQuote reports an unclosed quote that makes the rest of the file unreadable. That text may contain
// many rows, so it cannot be skipped as a single bad row.
var errUnterminatedQuote = format.Mark(optionErrorf("unterminated quoted field extends to the end of the file; "+
	"add or remove a quote, or set quoting=none in the csv option"), format.ErrRestOfFile)

// ensureNewline returns row with a trailing newline, which the last row of a file may lack. It does not modify row.
func ensureNewline(row []byte) []byte {
	if bytes.HasSuffix(row, newline) {
		return row
	}
	return append(row[:len(row):len(row)], '\n')
}

// isMultiline reports whether row spans more than one line.
func isMultiline(row []byte) bool { return bytes.IndexByte(row[:len(row)-1], '\n') >= 0 }

// splitRow splits text, which must be exactly one row, into s.fields. It returns an error if a quoted field is not
// terminated.
func (s *splitter) splitRow(text []byte) error {
	text = ensureNewline(text)
	if s.split(text) == len(text) {
		return nil
	} else if isMultiline(text) {
		return errUnterminatedQuote
	}
	return errors.New("unterminated quoted field")
}

// split parses the first row of text into s.fields. It returns the row's length in bytes, or -1 if the row is
// incomplete.
func (s *splitter) split(text []byte) int {
	s.fields = s.fields[:0]
	s.numQuoted = 0
	s.hasEscape = false
	s.hasTextAfterQuote = false
	s.hasLoneBackslash = false
	separator, skipSpace := s.separator, s.skipSpace || s.separator == ' '
	otherSeparator, otherSpace := separator, byte(' ')
	if s.tabsSeparate {
		otherSeparator, otherSpace = '\t', '\t'
	}
	for i := 0; ; i++ {
		for skipSpace && i < len(text) && (text[i] == ' ' || text[i] == otherSpace) {
			i++
		}
		var value []byte
		begin := i
		if i < len(text) && text[i] == '"' && s.quoting != bareQuotes {
			quoted, n := s.parseQuoted(text[i:])
			if n < 0 {
				return -1
			}
			value, i = quoted, i+n
			s.numQuoted++
		}
		rest := i
		if separator == doubleColon {
			i += lengthBeforeDoubleColon(text[i:])
		} else {
			for i < len(text) && text[i] != separator && text[i] != otherSeparator && text[i] != '\n' {
				i++
			}
		}
		if i == len(text) {
			return -1
		}
		end, last := i, text[i] == '\n'
		if last && end > rest && text[end-1] == '\r' {
			end--
		}
		for (s.trimTrailingSpace || value != nil) && end > rest && text[end-1] == ' ' {
			end--
		}
		if end > rest { // any quotes are part of the text
			s.hasTextAfterQuote, value = s.hasTextAfterQuote || value != nil, text[begin:end]
			if s.isStrict && bytes.IndexByte(value, '"') >= 0 {
				s.hasTextAfterQuote = true
			}
		}
		isTrailingSpace := value == nil && separator == ' ' && len(s.fields) > 0
		if !isTrailingSpace && len(s.fields) <= maxFields {
			s.fields = append(s.fields, value)
		}
		if last {
			return i + 1
		} else if separator == doubleColon {
			i++
		}
	}
}

// lengthBeforeDoubleColon returns the offset of the first "::" or newline in text, or len(text) if there is neither.
func lengthBeforeDoubleColon(text []byte) int {
	for i, c := range text {
		if c == '\n' || c == ':' && i+1 < len(text) && text[i+1] == ':' {
			return i
		}
	}
	return len(text)
}

// parseQuoted parses the quoted field at the start of text. It returns the field's value and its length including
// both quotes. The length is -1 if the field is incomplete.
func (s *splitter) parseQuoted(text []byte) ([]byte, int) {
	escape, escaped := byte('"'), false
	if s.quoting.usesBackslash() {
		escape = '\\'
	}
	for i := 1; ; {
		var n int
		if escape == '"' {
			n = bytes.IndexByte(text[i:], '"')
		} else {
			n = indexQuoteOrBackslash(text[i:])
		}
		i += n
		switch {
		case n < 0 || i+1 == len(text):
			return nil, -1
		case isEscape(text[i:], escape):
			escaped, s.hasEscape = true, true
			i += 2
		case text[i] != '"':
			s.hasLoneBackslash = true
			i++
		case escaped && !s.keepEscapes:
			return unescape(text[1:i], escape), i + 1
		default:
			return text[1:i], i + 1
		}
	}
}

// indexQuoteOrBackslash is faster than bytes.IndexAny, which builds a table in each call.
func indexQuoteOrBackslash(text []byte) int {
	for i, c := range text {
		if c == '"' || c == '\\' {
			return i
		}
	}
	return -1
}

func isEscape(text []byte, escape byte) bool {
	return text[0] == escape && len(text) > 1 && (text[1] == '"' || text[1] == escape)
}

func unescape(text []byte, escape byte) []byte {
	value := make([]byte, 0, len(text))
	for i := 0; i < len(text); i++ {
		if isEscape(text[i:], escape) {
			i++
		}
		value = append(value, text[i])
	}
	return value
}
