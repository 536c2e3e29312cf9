package arrow

import (
	"bytes"
	"encoding/binary"
	"math/bits"
	"strings"
	"unicode/utf8"
)

// escapes maps common special characters to the character that follows the backslash in their JSON escape sequence.
var escapes = [256]byte{'"': '"', '\\': '\\', '\n': 'n', '\r': 'r', '\t': 't'}

// writeText writes text as a JSON string. It produces the same output as writeValue without the overhead of a
// json.Encoder, and falls back to writeValue for unusual characters.
func writeText(to *bytes.Buffer, text string) error {
	if !utf8.ValidString(text) || strings.Contains(text, "\u2028") || strings.Contains(text, "\u2029") {
		return writeValue(to, text)
	}
	to.Grow(len(text) + len(text)/8 + 2)
	out := append(to.AvailableBuffer(), '"')
	for rest := text; ; {
		n := plainPrefixLen(rest)
		out = append(out, rest[:n]...)
		if n == len(rest) {
			_, err := to.Write(append(out, '"'))
			return err
		}
		if escapes[rest[n]] == 0 {
			return writeValue(to, text)
		}
		out = append(out, '\\', escapes[rest[n]])
		rest = rest[n+1:]
	}
}

// plainPrefixLen returns the number of bytes in text before the first quote, backslash or control character.
//
// It tests eight bytes at a time. Subtracting k from an ASCII byte sets its top bit only if the byte is less than k,
// and XOR turns a matching byte into 0. A borrow can only affect the bytes after the first match.
func plainPrefixLen(text string) (n int) {
	const ones = 0x0101010101010101
	for ; n+8 <= len(text); n += 8 {
		word := binary.LittleEndian.Uint64([]byte(text[n : n+8]))
		controls := word - ' '*ones
		quotes := (word ^ '"'*ones) - ones
		backslashes := (word ^ '\\'*ones) - ones
		if found := (controls | quotes | backslashes) &^ word & (0x80 * ones); found != 0 {
			return n + bits.TrailingZeros64(found)/8
		}
	}
	for n < len(text) && text[n] >= ' ' && escapes[text[n]] == 0 {
		n++
	}
	return n
}
