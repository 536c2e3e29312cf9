package arrow

import (
	"bytes"
	"strings"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/internal/encoding/jsontext"
)

// escapes maps common special characters to the character that follows the backslash in their JSON escape sequence.
var escapes = [256]byte{'"': '"', '\\': '\\', '\n': 'n', '\r': 'r', '\t': 't'}

// writeText writes text as a JSON string. It produces the same output as writeValue without the overhead of a
// json.Encoder, and falls back to writeValue for unusual characters.
func writeText(to *bytes.Buffer, text string) error {
	isChecked := false // whether needsUnicodeEscapes has scanned text, which is unnecessary for ASCII
	to.Grow(len(text) + len(text)/8 + 2)
	out := append(to.AvailableBuffer(), '"')
	for rest := []byte(text); ; { // the compiler omits this copy, since rest is only read
		n, ascii := jsontext.PlainPrefixLen(rest)
		if !ascii && !isChecked {
			if needsUnicodeEscapes(text) {
				return writeValue(to, text)
			}
			isChecked = true
		}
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

// needsUnicodeEscapes reports whether text contains non-ASCII bytes that encoding/json escapes: invalid UTF-8, or a
// line or paragraph separator.
func needsUnicodeEscapes(text string) bool {
	return !utf8.ValidString(text) || strings.Contains(text, "\u2028") || strings.Contains(text, "\u2029")
}
