package json

import (
	"encoding/binary"
	"math/bits"
	"unicode/utf16"
	"unicode/utf8"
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
	n, ascii := plainPrefixLen(rest)
	value, rest = rest[:n], rest[n:]
	if len(rest) > 0 && rest[0] == '\\' {
		value = append(s.unescapeBuf[:0], value...)
		for len(rest) > 1 && rest[0] == '\\' {
			if c := escapes[rest[1]]; c != 0 {
				value, rest = append(value, c), rest[2:]
			} else if r, size := decodeEscapedRune(rest); size > 0 {
				value, rest = utf8.AppendRune(value, r), rest[size:]
			} else {
				return nil, false
			}
			n, alsoASCII := plainPrefixLen(rest)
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

// decodeEscapedRune decodes a \uXXXX escape, or a surrogate pair of them, at the start of text. It returns the rune
// and the number of bytes used, which is 0 if there is no valid escape.
func decodeEscapedRune(text []byte) (r rune, size int) {
	r, ok := parseUnicodeEscape(text)
	if !ok {
		return 0, 0
	}
	if !utf16.IsSurrogate(r) {
		return r, 6
	}
	low, _ := parseUnicodeEscape(text[6:])
	if r = utf16.DecodeRune(r, low); r == utf8.RuneError {
		return 0, 0
	}
	return r, 12
}

// plainPrefixLen returns the number of bytes before the first quote, backslash or control character in text. If ascii
// is true, those bytes are all ASCII.
func plainPrefixLen(text []byte) (n int, ascii bool) {
	const ones, highs = 0x0101010101010101, 0x8080808080808080
	var all uint64
	rest := text
	for ; len(rest) >= 8; rest = rest[8:] {
		word := binary.LittleEndian.Uint64(rest)
		all |= word
		// Each subtraction sets the high bit of any byte that underflows. A borrow may also set it in later bytes.
		quotes, backslashes := word^('"'*ones), word^('\\'*ones)
		found := ((quotes - ones) | (backslashes - ones) | (word - ' '*ones)) &^ word & highs
		if found != 0 {
			return len(text) - len(rest) + bits.TrailingZeros64(found)/8, all&highs == 0
		}
	}
	for ; len(rest) > 0 && rest[0] != '"' && rest[0] != '\\' && rest[0] >= ' '; rest = rest[1:] {
		all |= uint64(rest[0])
	}
	return len(text) - len(rest), all&highs == 0
}
