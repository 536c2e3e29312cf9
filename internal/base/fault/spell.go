package fault

import (
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
)

// tokens matches quoted text, or a whole word or path. Only the latter can be an option.
var tokens = lazy.Regexp(`"(?:[^"\\\n]|\\.)*"|[\pL\pN_/\\.'-]*[\pL\pN_/\\]`)

var optionWord = lazy.Regexp(`^([A-Z][a-z]+)\.((?:[A-Z][a-z]+)+)$`)

// Respell replaces the names of options in an error or a warning. It calls rename for each word of
// the form Type.Field, and puts a result that isn't empty in its place. It skips the user's text:
// quoted text, parts of paths, and the texts in keep.
func Respell(message string, keep []string, rename func(owner, field string) string) string {
	var out strings.Builder
	done := 0
	for _, at := range tokens().FindAllStringIndex(message, -1) {
		start, end := at[0], at[1]
		m := optionWord().FindStringSubmatch(message[start:end])
		if m == nil || slices.ContainsFunc(keep, func(text string) bool { return covers(message, text, start, end) }) {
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

// covers reports whether the bytes from start to end-1 are part of an occurrence of text.
func covers(message, text string, start, end int) bool {
	return len(text) >= end-start && strings.Contains(message[max(0, end-len(text)):min(len(message), start+len(text))], text)
}

var wordStart = lazy.Regexp(`\B[A-Z]`)

// Words returns the words of a field in lower case, joined by a separator.
func Words(field, separator string) string {
	return strings.ToLower(wordStart().ReplaceAllString(field, separator+"$0"))
}
