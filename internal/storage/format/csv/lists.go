package csv

import (
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
)

// A setting is always text. Python passes a list as its repr, such as ['\\N', "n'a"], and indexes store that text.
// On the command line and in Go, the quotes are optional.

var (
	// listItem matches the next item of a list and its comma. The groups are the contents of single quotes, the
	// contents of double quotes, and an item without quotes.
	listItem = lazy.Regexp(`(?s)^\s*(?:'((?:[^'\\]|\\.)*\\?)'|"((?:[^"\\]|\\.)*\\?)"|([^,]*?))\s*(?:,|$)`)
	// escapeSequence matches the escapes that Python's repr and JSON write.
	escapeSequence = lazy.Regexp(`\\(?:[\\'"nrt]|x[[:xdigit:]]{2}|u[[:xdigit:]]{4}|U[[:xdigit:]]{8})`)
	// dictLiteral matches a Python dict that has at least one entry.
	dictLiteral = lazy.Regexp(`(?s)^\{\s*(?:'.*'|".*"|\d+)\s*:.*\}$`)
)

// parseList splits an option value such as [1, 2] or ['?', 'a, b'] into its items, and unescapes the quoted ones. A
// value without brackets is returned as a single item, and isList is then false.
func parseList(value string) (items []string, isList bool) {
	if !strings.HasPrefix(value, "[") || !strings.HasSuffix(value, "]") {
		return []string{value}, false
	}
	for rest := value[1 : len(value)-1]; rest != ""; {
		m := listItem().FindStringSubmatch(rest)
		rest = rest[len(m[0]):]
		if strings.Trim(m[0], ", ") != "" {
			items = append(items, unescapeSetting(m[1]+m[2])+m[3])
		}
	}
	return items, true
}

// unescapeSetting replaces the escape sequences in text. As in Python, any other backslash is kept.
func unescapeSetting(text string) string {
	return escapeSequence().ReplaceAllStringFunc(text, func(escape string) string {
		r, _, _, err := strconv.UnquoteChar(escape, escape[1]) // the second argument permits \' and \"
		if err != nil {
			return escape
		}
		return string(r)
	})
}

// IsDict reports whether the value of a setting is a Python dict, which no setting supports.
func IsDict(value string) bool { return dictLiteral().MatchString(value) }
