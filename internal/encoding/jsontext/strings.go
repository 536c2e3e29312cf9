package jsontext

import (
	"encoding/binary"
	"math/bits"
	"unicode/utf16"
	"unicode/utf8"
)

// PlainPrefixLen returns the number of bytes before the first quote, backslash or control character in text. If ascii
// is true, those bytes are all ASCII.
func PlainPrefixLen(text []byte) (n int, ascii bool) {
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

// DecodeEscapedRune decodes a \uXXXX escape, or a surrogate pair of them, at the start of text. It returns the rune
// and the number of bytes used, which is 0 if there is no valid escape.
func DecodeEscapedRune(text []byte) (r rune, size int) {
	r, ok := ParseUnicodeEscape(text)
	if !ok {
		return 0, 0
	}
	if !utf16.IsSurrogate(r) {
		return r, 6
	}
	low, _ := ParseUnicodeEscape(text[6:])
	if r = utf16.DecodeRune(r, low); r == utf8.RuneError {
		return 0, 0
	}
	return r, 12
}

// ParseUnicodeEscape parses a \uXXXX escape at the start of raw. It returns the UTF-16 code unit, and whether the
// escape is valid.
func ParseUnicodeEscape(raw []byte) (rune, bool) {
	if len(raw) < 6 || raw[0] != '\\' || raw[1] != 'u' {
		return 0, false
	}
	var r rune
	for _, c := range raw[2:6] {
		switch {
		case c-'0' <= 9:
			r = r<<4 | rune(c-'0')
		case (c|0x20)-'a' <= 5:
			r = r<<4 | rune((c|0x20)-'a'+10)
		default:
			return 0, false
		}
	}
	return r, true
}
