package source

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/internal/storage/source/internal/glob"
)

// Metacharacters lists the characters that have a special meaning in a path: the wildcards, the opening brace and the
// backslash.
const Metacharacters = glob.Wildcards + `{\`

// Glob returns a function that reports whether pattern matches an entire relative file path.
func Glob(pattern string) func(rel string) bool { return glob.Matcher(pattern) }

const maxNames = 1_000_000

// Expand performs shell-style brace expansion on name, as in x-{a,b} and x-{08..11}. The numbers in a range are
// zero-padded to equal width if either bound has a leading zero.
func Expand(name string) ([]string, error) {
	open := strings.IndexByte(name, '{')
	if open < 0 {
		return []string{name}, nil
	}
	parts, end := splitAlternatives(name[open:])
	if end == 0 {
		return nil, fmt.Errorf("unmatched { in pattern %s: expected a form like {000..099} or {a,b}", name)
	}
	rest, err := Expand(name[open+end:])
	if err != nil {
		return nil, err
	}
	if len(parts) == 1 {
		if parts, err = expandRange(parts[0]); err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
	}
	var all []string
	for _, part := range parts {
		inner, err := Expand(part)
		if err != nil {
			return nil, err
		}
		if len(all)+len(inner)*len(rest) > maxNames {
			return nil, fmt.Errorf("pattern %s expands to more than %d names", name, maxNames)
		}
		for _, s := range inner {
			for _, r := range rest {
				all = append(all, name[:open]+s+r)
			}
		}
	}
	return all, nil
}

// IsList reports whether name is a list of paths, such as {a,b/*.jpg}: one brace expression, with nothing before or after it.
func IsList(name string) bool {
	_, end := splitAlternatives(name)
	return strings.HasPrefix(name, "{") && end == len(name)
}

// splitAlternatives splits the brace expression at the start of text at its top-level commas. end is the index after
// the closing brace, or 0 if the brace is unmatched.
func splitAlternatives(text string) (parts []string, end int) {
	depth, start := 0, 1
	for i, c := range text {
		switch {
		case c == '{':
			depth++
		case c == ',' && depth == 1:
			parts = append(parts, text[start:i])
			start = i + 1
		case c == '}':
			depth--
			if depth == 0 {
				return append(parts, text[start:i]), i + 1
			}
		}
	}
	return nil, 0
}

// expandRange returns every number in an inclusive range such as 000..099, preserving any zero padding.
func expandRange(text string) (all []string, err error) {
	first, last, ok := strings.Cut(text, "..")
	a, errA := strconv.ParseUint(first, 10, 32)
	b, errB := strconv.ParseUint(last, 10, 32)
	isWellFormed := ok && errA == nil && errB == nil
	hasValidBounds := a <= b && b-a < maxNames
	if !isWellFormed || !hasValidBounds {
		return nil, fmt.Errorf("invalid brace expression {%s}: expected a form like {000..099} or {a,b}; "+
			"a range must be ascending and have at most %d values", text, maxNames)
	}
	width := 0
	isPadded := func(number string) bool { return len(number) > 1 && number[0] == '0' }
	if isPadded(first) || isPadded(last) {
		width = max(len(first), len(last))
	}
	for ; a <= b; a++ {
		all = append(all, fmt.Sprintf("%0*d", width, a))
	}
	return all, nil
}
