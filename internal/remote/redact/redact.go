// Package redact removes passwords and signatures from URLs before they are printed or stored.
package redact

import (
	"strings"
	"unicode"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/remote/scheme"
)

var (
	// userinfo matches the user and password. The first form is a password with an
	// unescaped slash: it can't be a port, which ends at a slash or a query.
	userinfo = lazy.Regexp(`://(?:[^/:@?\[{]*:\d*[^\d/@?{][^@]*@(?:[^/?]*@)?|[^/?]*@)`)
	// container matches the name of a container of Azure, as in abfss://box@account.
	container = lazy.Regexp(`^://\$?[a-z0-9-]{1,63}@$`)
	start     = lazy.Regexp(`^[a-zA-Z][a-zA-Z0-9]*://`)
	inText    = lazy.Regexp(`\S*://\S*[^\s:;,.'")]`)
)

// Path returns the path of a data set without the user, password, query and fragment of its
// URLs. The path may have braces, as in https://host/{a?sig=1,b?sig=2}. Local paths don't
// change, and neither does the wildcard ? of the schemes that have patterns.
func Path(path string) string {
	if !strings.Contains(path, "://") {
		return path
	}
	path = withoutUserinfo(path)
	var out strings.Builder
	kind := ""            // the scheme of the current URL
	depth, query := 0, -1 // of the braces here, and at the start of the query if this is one
	for i := 0; i < len(path); i++ {
		c := path[i]
		if query < 0 {
			if s := start().FindString(path[i:]); s != "" {
				out.WriteString(s)
				kind, i = s, i+len(s)-1
				continue
			}
		}
		switch {
		case c == '{':
			depth++
		case c == '}' && depth > 0:
			if depth--; query > depth { // the query may go on after the brace
				out.WriteByte(c)
				query = depth
			}
		case c == ',' && depth > 0 && query == depth:
			query = -1
		case query < 0 && startsQuery(kind, path[i:]):
			query = depth
		}
		if query < 0 {
			out.WriteByte(c)
		}
	}
	return out.String()
}

// withoutUserinfo removes the user and password of each URL. It keeps a container of Azure, which
// stands in their place.
func withoutUserinfo(path string) string {
	var out strings.Builder
	done := 0
	for _, at := range userinfo().FindAllStringIndex(path, -1) {
		name := path[len(strings.TrimRightFunc(path[:at[0]], unicode.IsLetter)):at[0]]
		if s, _ := scheme.Of(name + "://"); s.Name == "az" && container().MatchString(path[at[0]:at[1]]) {
			continue
		}
		out.WriteString(path[done:at[0]] + "://")
		done = at[1]
	}
	return out.String() + path[done:]
}

// parameter matches a query that isn't a pattern: one of its parameters is a secret, or signs it.
var parameter = lazy.Regexp(`(?i)^\?([\w-]+=[^&]*&)*[\w-]*(x-(amz|goog)-[\w-]+|token|sig|signature|keyid|accessid|accountkey|secret|password)=`)

// startsQuery reports whether the rest of a URL that begins with kind is its query or fragment.
func startsQuery(kind, rest string) bool {
	if kind == "" || rest[0] != '?' && rest[0] != '#' {
		return false
	}
	s, exact := scheme.Of(kind)
	return !exact || !s.Patterns || parameter().MatchString(rest)
}

// Text applies [Path] to each URL in a message. A URL ends at a space.
func Text(message string) string { return inText().ReplaceAllStringFunc(message, Path) }
