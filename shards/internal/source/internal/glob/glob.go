// Package glob matches paths against patterns such as train/**/*.csv. All kinds of storage use it, so
// they select and hide the same files.
package glob

import (
	"fmt"
	"path"
	"slices"
	"strings"
)

// Pattern selects files whose names begin with base. If it matches a directory, it selects
// all files below that.
type Pattern struct {
	Base  string   // empty, or ends in a slash
	Elems []string // a pattern for each element of the path after base; nil matches base itself
}

// Wildcards has the characters that make a name a pattern.
const Wildcards = `*?[`

// IsPattern reports whether a name has a wildcard.
func IsPattern(name string) bool { return strings.ContainsAny(name, Wildcards) }

// Parse returns the pattern of a name, which must have a wildcard.
func Parse(name string) (Pattern, error) {
	if _, err := path.Match(name, ""); err != nil {
		return Pattern{}, fmt.Errorf("invalid glob pattern %s: %w; use \\[ to match a literal [", name, err)
	}
	slash := strings.LastIndexByte(name[:strings.IndexAny(name, Wildcards+`\`)], '/') + 1
	return Pattern{name[:slash], elements(strings.TrimSuffix(name[slash:], "/"))}, nil
}

// anyDepth is the element that matches any number of directories.
const anyDepth = "**"

// elements splits a pattern at its slashes. **.csv means **/*.csv. The last element is never
// anyDepth: * selects the same files there.
func elements(text string) (elems []string) {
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

// Matcher returns a function that reports whether a pattern matches the whole path of a file.
func Matcher(text string) func(rel string) bool {
	if path.Base(text) == anyDepth {
		text += "/*"
	}
	p := Pattern{Elems: elements(text)}
	return func(rel string) bool {
		at := []int{0}
		for name := range strings.SplitSeq(rel, "/") {
			at = p.step(at, name, false)
		}
		return slices.Contains(at, len(p.Elems))
	}
}

// Head returns what all names begin with after p.base.
func (p Pattern) Head() string {
	if p.Elems == nil {
		return ""
	}
	return p.Elems[0][:strings.IndexAny(p.Elems[0]+"*", Wildcards+`\`)]
}

// Root returns what p matches: a directory above the file that lies at rel below p.base, or
// the file itself.
func (p Pattern) Root(rel string) string {
	end, _ := p.match(rel)
	return strings.TrimSuffix(p.Base+rel[:max(0, end)], "/")
}

// Selects reports whether p selects a file that lies at rel below p.base.
func (p Pattern) Selects(rel string) bool {
	end, _ := p.match(rel)
	return end >= 0
}

// Reaches reports whether p may select files in the directory rel below p.base.
func (p Pattern) Reaches(rel string) bool {
	_, reaches := p.match(rel)
	return reaches
}

// match returns the length of the shortest prefix of rel that p matches, or -1 if p doesn't
// select rel. It also reports whether p may select files below rel.
func (p Pattern) match(rel string) (end int, reaches bool) {
	at, done, n := []int{0}, len(p.Elems) == 0, -1
	for name := range strings.SplitSeq(rel, "/") {
		if name == "" { // object stores may have such directories
			return -1, false
		}
		n += 1 + len(name)
		file := n == len(rel) && path.Ext(name) != "" // such as _MG_1.jpg of a camera
		hidden := name[0] == '.' || name[0] == '_' && !file
		if !done {
			at = p.step(at, name, hidden)
			end, done = n, slices.Contains(at, len(p.Elems))
		} else if hidden {
			return -1, false
		}
	}
	if !done {
		return -1, len(at) > 0
	}
	return end, true
}

// step matches one name of a path. at has the elements that may match it, and the result those
// that may match the next name.
func (p Pattern) step(at []int, name string, hidden bool) (next []int) {
	tried := -1
	for _, i := range at {
		for ; i > tried && i < len(p.Elems); i++ {
			if tried = i; p.Elems[i] != anyDepth {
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

// Hides reports whether rel lies in a directory that p leaves out, but ListAll reports. The name
// of a directory ends in a slash.
func (p Pattern) Hides(rel string) bool {
	for begin := 0; ; {
		name, _, ok := strings.Cut(rel[begin:], "/")
		if !ok {
			return false
		}
		log := name == "_delta_log" || name == ".hoodie"
		if (log || strings.HasPrefix(name, "_") && !strings.HasPrefix(name, "__")) && !p.Reaches(rel[:begin]+name) {
			if begin == 0 {
				return log || p.Elems == nil
			}
			return p.Selects(rel[:begin-1]) || log && p.Reaches(rel[:begin-1])
		}
		begin += len(name) + 1
	}
}

// IsUncleanElement reports whether no file system could have a file with this name.
func IsUncleanElement(name string) bool { return name == "" || name == "." || name == ".." }

// Misses reports whether p would select the key rel below p.base if it were clean.
func (p Pattern) Misses(rel string) bool {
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
