// Package copyname recognizes the names that browsers and file managers give to a second copy of a file or directory.
package copyname

import (
	"slices"
	"strings"
)

// words lists what file managers call a copy, in common languages.
var words = strings.Fields("copy kopie kopia kopi copie copia cópia kopya копия 副本 複製 拷贝 コピー 복사본")

// Original returns the name that a file or directory had before it was copied, such as train.csv for "train (1).csv",
// "train - Copy.csv", "train copy 2.csv" or "Copy of train.csv". It returns "" if name has no such form.
//
// saysCopy is false if the only sign is a number, which many other names have too.
func Original(name string) (original string, saysCopy bool) {
	if !strings.ContainsAny(name, " (") && !strings.Contains(name, "のコピー") {
		return "", false
	}
	if rest, ok := strings.CutPrefix(name, "Copy of "); ok {
		return rest, true
	}
	// The suffix comes last in a directory's name, and before one or two extensions in a file's.
	for end, dots := len(name), 0; end > 0 && dots <= 2; end, dots = strings.LastIndexByte(name[:end], '.'), dots+1 {
		stem := trimNumber(name[:end])
		if plain := trimWord(stem); plain != stem {
			stem, saysCopy = plain, true
		}
		if stem != "" && len(stem) < end {
			return stem + name[end:], saysCopy
		}
	}
	return "", false
}

// trimNumber removes a small number at the end of stem, as in "a 2", "a (2)" and "a(2)".
func trimNumber(stem string) string {
	rest, hasBrackets := strings.CutSuffix(stem, ")")
	plain := strings.TrimRight(rest, "0123456789")
	if digits := len(rest) - len(plain); digits == 0 || digits > 2 {
		return stem
	}
	opening := " "
	if hasBrackets {
		opening = "("
	}
	if plain, ok := strings.CutSuffix(plain, opening); ok {
		return strings.TrimSuffix(plain, " ")
	}
	return stem
}

// trimWord removes one of words at the end of stem, as in "a copy", "a - Copy" and "a (copy)".
func trimWord(stem string) string {
	if plain, ok := strings.CutSuffix(stem, "のコピー"); ok { // a Japanese Finder adds no space
		return plain
	}
	space := strings.LastIndexByte(stem, ' ')
	last := strings.Trim(stem[space+1:], "()")
	if space < 0 || !slices.ContainsFunc(words, func(word string) bool { return strings.EqualFold(word, last) }) {
		return stem
	}
	return strings.TrimRight(stem[:space], " -–—")
}
