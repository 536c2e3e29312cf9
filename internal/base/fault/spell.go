package fault

import (
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
)

// tokenPattern matches a quoted string, a whole word or a path. Quoted strings are never treated as option names.
var tokenPattern = lazy.Regexp(`"(?:[^"\\\n]|\\.)*"|[\pL\pN_/\\.'-]*[\pL\pN_/\\]`)

var optionWord = lazy.Regexp(`^([A-Z][a-z]+)\.((?:[A-Z][a-z]+)+)$`)

// Respell replaces the option names in an error or warning message. It calls rename for each word of the form
// Type.Field, and substitutes the result unless it is empty. User-supplied text is left alone: quoted strings, path
// components, and the strings in keep.
func Respell(message string, keep []string, rename func(owner, field string) string) string {
	var out strings.Builder
	done := 0
	for _, at := range tokenPattern().FindAllStringIndex(message, -1) {
		start, end := at[0], at[1]
		m := optionWord().FindStringSubmatch(message[start:end])
		if m == nil || slices.ContainsFunc(keep, func(text string) bool { return isWithinOccurrence(message, text, start, end) }) {
			continue
		}
		if name := rename(m[1], m[2]); name != "" {
			out.WriteString(message[done:start])
			out.WriteString(name)
			done = end
		}
	}
	return out.String() + message[done:]
}

// isWithinOccurrence reports whether message[start:end] lies within an occurrence of text in message.
func isWithinOccurrence(message, text string, start, end int) bool {
	return len(text) >= end-start && strings.Contains(message[max(0, end-len(text)):min(len(message), start+len(text))], text)
}

var wordStart = lazy.Regexp(`\B[A-Z]`)

// Words splits a CamelCase field name into lowercase words, and joins them with separator.
func Words(field, separator string) string {
	return strings.ToLower(wordStart().ReplaceAllString(field, separator+"$0"))
}
