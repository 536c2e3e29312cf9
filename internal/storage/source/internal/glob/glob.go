// Package glob matches paths against patterns such as train/**/*.csv. All storage backends use it, so they select and
// hide the same files. An "element" is one slash-separated component of a path or pattern.
package glob

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/files/clutter"
)

// Pattern is a parsed glob pattern that selects files under the directory Base. If it matches a directory, it selects
// all files under that directory.
type Pattern struct {
	Base  string   // literal prefix; either empty or ending in a slash
	Elems []string // one pattern per path element after Base; nil matches Base itself
}

// Wildcards lists the characters that make a name a glob pattern.
const Wildcards = `*?[`

// IsPattern reports whether name contains a wildcard.
func IsPattern(name string) bool { return strings.ContainsAny(name, Wildcards) }

// Parse parses name as a glob pattern. name must contain a wildcard.
func Parse(name string) (Pattern, error) {
	if _, err := path.Match(name, ""); err != nil {
		return Pattern{}, fmt.Errorf("invalid glob pattern %s: %w; use [[] to match a literal [", name, err)
	}
	slash := strings.LastIndexByte(name[:strings.IndexAny(name, Wildcards+`\`)], '/') + 1
	return Pattern{name[:slash], splitElements(strings.TrimSuffix(name[slash:], "/"))}, nil
}

// anyDepth is the pattern element that matches any number of directories.
const anyDepth = "**"

// splitElements splits a pattern at slashes, treating **.csv as **/*.csv. A trailing ** is replaced with *, which
// selects the same files.
func splitElements(text string) (elems []string) {
	for elem := range strings.SplitSeq(text, "/") {
		if elem != anyDepth && strings.HasPrefix(elem, anyDepth) {
			elems, elem = append(elems, anyDepth), elem[1:]
		}
		elems = append(elems, elem)
	}
	if last := &elems[len(elems)-1]; *last == anyDepth {
		*last = "*"
	}
	return elems
}

// Matcher returns a function that reports whether pattern matches an entire relative file path.
func Matcher(pattern string) func(rel string) bool {
	if path.Base(pattern) == anyDepth {
		pattern += "/*"
	}
	p := Pattern{Elems: splitElements(pattern)}
	return func(rel string) bool {
		states := []int{0}
		for name := range strings.SplitSeq(rel, "/") {
			states = p.step(states, name, false)
		}
		return slices.Contains(states, len(p.Elems))
	}
}

// LiteralPrefix returns the text between p.Base and the first wildcard or escape, with which every matching relative
// path begins.
func (p Pattern) LiteralPrefix() string {
	if p.Elems == nil {
		return ""
	}
	return p.Elems[0][:strings.IndexAny(p.Elems[0]+"*", Wildcards+`\`)]
}

// Root returns the path through which p selects the file p.Base+rel: either an ancestor directory or the file itself.
func (p Pattern) Root(rel string) string {
	end, _ := p.match(rel)
	return strings.TrimSuffix(p.Base+rel[:max(0, end)], "/")
}

// Selects reports whether p selects the file p.Base+rel.
func (p Pattern) Selects(rel string) bool {
	end, _ := p.match(rel)
	return end >= 0
}

// MaySelectUnder reports whether p may select files under the directory p.Base+rel.
func (p Pattern) MaySelectUnder(rel string) bool {
	_, reaches := p.match(rel)
	return reaches
}

// match returns the length of the shortest prefix of rel that p matches, or -1 if p doesn't select rel. It also
// reports whether p may select files under rel.
func (p Pattern) match(rel string) (end int, maySelectUnder bool) {
	states, done, n := []int{0}, len(p.Elems) == 0, -1
	for name := range strings.SplitSeq(rel, "/") {
		if name == "" { // object keys may have empty elements
			return -1, false
		}
		n += 1 + len(name)
		file := n == len(rel) && path.Ext(name) != "" // don't hide camera images such as _MG_1.jpg
		hidden := name[0] == '.' || name[0] == '_' && !file
		if !done {
			states = p.step(states, name, hidden)
			end, done = n, slices.Contains(states, len(p.Elems))
		} else if hidden {
			return -1, false
		}
	}
	if !done {
		return -1, len(states) > 0
	}
	return end, true
}

// step advances the matcher over the path element name. states holds the indexes in p.Elems that may match name, and
// next holds those that may match the following element. If hidden is set, a wildcard cannot match the first
// character of name.
func (p Pattern) step(states []int, name string, hidden bool) (next []int) {
	tried := -1
	for _, i := range states {
		for ; i > tried && i < len(p.Elems); i++ {
			tried = i
			if p.Elems[i] != anyDepth {
				if ok, _ := path.Match(p.Elems[i], name); ok && (!hidden || p.Elems[i][0] == name[0]) {
					next = append(next, i+1)
				}
				break
			}
			if !hidden {
				next = append(next, i)
			}
		}
	}
	return next
}

// Hides reports whether rel is in a directory that p skips, but whose files source.ListAll returns as hidden. It also
// reports true for iCloud's placeholder of a file that p selects. If rel is itself a directory, it must end in a slash.
func (p Pattern) Hides(rel string) bool {
	if target, ok := clutter.ICloudTarget(rel); ok && p.Selects(target) {
		return !p.Selects(rel)
	}
	for begin := 0; ; {
		name, _, ok := strings.Cut(rel[begin:], "/")
		if !ok {
			return false
		}
		isTableLog := IsTableLog(name)
		isHiddenDir := isTableLog || strings.HasPrefix(name, "_")
		if isHiddenDir && !p.MaySelectUnder(rel[:begin]+name) {
			if begin == 0 {
				return isTableLog || p.Elems == nil
			}
			return p.Selects(rel[:begin-1]) || isTableLog && p.MaySelectUnder(rel[:begin-1])
		}
		begin += len(name) + 1
	}
}

// IsTableLog reports whether name is the hidden directory that contains the log of a Delta or Hudi table.
func IsTableLog(name string) bool { return name == "_delta_log" || name == ".hoodie" }

// IsUncleanElement reports whether name is empty, "." or "..". These elements can occur in object keys, but cannot
// name a file.
func IsUncleanElement(name string) bool { return name == "" || name == "." || name == ".." }

// SelectsIfCleaned reports whether rel contains an empty, "." or ".." element, and p would select it after
// normalization.
func (p Pattern) SelectsIfCleaned(rel string) bool {
	names := strings.Split(rel, "/")
	if !slices.ContainsFunc(names, IsUncleanElement) {
		return false
	}
	names = slices.DeleteFunc(names, IsUncleanElement)
	if len(names) == 0 {
		return p.Elems == nil
	}
	return p.Selects(strings.Join(names, "/")) || p.Selects(path.Clean("/" + rel)[1:])
}
