package json

import (
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/internal/encoding/jsontext"
)

// escapes maps the character after a backslash to the byte that it represents, or to 0 if it is not a
// single-character escape.
var escapes = [256]byte{'"': '"', '\\': '\\', '/': '/', 'b': '\b', 'f': '\f', 'n': '\n', 'r': '\r', 't': '\t'}

// readString consumes a JSON string, and returns its unescaped value. The result is valid only until the next call.
func (s *scanner) readString() ([]byte, error) {
	if value, ok := s.readStringFast(); ok {
		return value, nil
	}
	return s.readStringSlow()
}

// readStringFast consumes and unescapes a JSON string in a single pass. If the string is invalid, it consumes nothing
// and returns false.
func (s *scanner) readStringFast() (value []byte, ok bool) {
	rest := s.text[s.pos+1:]
	n, ascii := jsontext.PlainPrefixLen(rest)
	value, rest = rest[:n], rest[n:]
	if len(rest) > 0 && rest[0] == '\\' {
		value = append(s.unescapeBuf[:0], value...)
		for len(rest) > 1 && rest[0] == '\\' {
			if c := escapes[rest[1]]; c != 0 {
				value, rest = append(value, c), rest[2:]
			} else if r, size := jsontext.DecodeEscapedRune(rest); size > 0 {
				value, rest = utf8.AppendRune(value, r), rest[size:]
			} else {
				return nil, false
			}
			n, alsoASCII := jsontext.PlainPrefixLen(rest)
			value, rest = append(value, rest[:n]...), rest[n:]
			ascii = ascii && alsoASCII
		}
		s.unescapeBuf = value
	}
	if len(rest) == 0 || rest[0] != '"' {
		return nil, false
	}
	if !ascii && !utf8.Valid(value) {
		return nil, false
	}
	s.pos = len(s.text) - len(rest) + 1
	return value, true
}
