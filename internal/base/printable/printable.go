// Package printable escapes text from other sources before it is printed on a
// terminal.
//
// File names, column names and messages from other hosts may contain escape
// sequences, which control the terminal, or bidirectional overrides, which
// change the order of text.
package printable

import (
	"strconv"
	"strings"
	"unicode/utf8"
)

// Text escapes all non-graphic characters in s, except newlines and tabs. It uses Go escape sequences, such as \x1b
// and \u202e.
func Text(s string) string { return escape(s, "\n\t") }

// Line is like [Text], but also escapes newlines and tabs.
func Line(s string) string { return escape(s, "") }

func escape(s, keep string) string {
	var b strings.Builder
	for len(s) > 0 {
		r, n := utf8.DecodeRuneInString(s)
		invalid := r == utf8.RuneError && n == 1
		if !invalid && (strconv.IsGraphic(r) || strings.ContainsRune(keep, r)) {
			b.WriteString(s[:n])
		} else {
			quoted := strconv.Quote(s[:n])
			b.WriteString(quoted[1 : len(quoted)-1])
		}
		s = s[n:]
	}
	return b.String()
}
