// Package stabletext formats and classifies text in the same way with every release of Go.
//
// The verbs %q and %#v escape the characters that Go's Unicode tables don't contain, and those tables grow: Go 1.26 has
// Unicode 15, and Go 1.27 has Unicode 17. This package keeps to Unicode 15, with which the released hashes were made.
// Use it for text that is hashed, or stored and compared later.
package stabletext

import (
	"fmt"
	"io"
	"strconv"
	"strings"
	"unicode"

	"golang.org/x/text/unicode/rangetable"
)

// isNew reports whether r is a printable character that was added after Unicode 15.
func isNew(r rune) bool {
	return r > unicode.MaxLatin1 && !unicode.Is(rangetable.Assigned("15.0.0"), r) && strconv.IsPrint(r)
}

// Mask replaces the characters that were added after Unicode 15 with U+FFFD, which is neither a letter nor a digit.
// Call it before you classify text with package unicode, or with a pattern such as \pL.
func Mask(text string) string {
	if !strings.ContainsFunc(text, isNew) {
		return text
	}
	return strings.Map(func(r rune) rune {
		if isNew(r) {
			return unicode.ReplacementChar
		}
		return r
	}, text)
}

// Sprintf is like fmt.Sprintf, but %q and %#v also escape the characters that were added after Unicode 15. It does not
// support %T, %p or widths that are given as arguments.
func Sprintf(format string, args ...any) string {
	text := fmt.Sprintf(format, args...)
	if !strings.ContainsFunc(text, isNew) {
		return text
	}
	operands := make([]any, len(args))
	for i, arg := range args {
		operands[i] = operand{arg}
	}
	return fmt.Sprintf(format, operands...)
}

// Fprintf writes the result of Sprintf to hash. It returns no error, because writing to a hash cannot fail.
func Fprintf(hash io.Writer, format string, args ...any) {
	_, _ = io.WriteString(hash, Sprintf(format, args...))
}

// An operand is an argument of Sprintf.
type operand struct{ value any }

// Format implements fmt.Formatter.
func (o operand) Format(out fmt.State, verb rune) {
	text := fmt.Sprintf(fmt.FormatString(out, verb), o.value)
	if isQuoted := verb == 'q' || verb == 'v' && out.Flag('#'); !isQuoted {
		fmt.Fprint(out, text)
		return
	}
	for _, r := range text {
		if isNew(r) {
			fmt.Fprint(out, strings.Trim(strconv.QuoteRuneToASCII(r), "'"))
		} else {
			fmt.Fprint(out, string(r))
		}
	}
}
