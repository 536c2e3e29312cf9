package splitname

import (
	"cmp"
	"strings"
	"unicode"
)

// Mixture detects paths that suggest both training data and held-out data. The zero value is ready to use.
type Mixture struct {
	Train, HeldOut string // the first path of each kind, up to the element that names its split
}

// Add records a slash-separated path. Its outermost element that begins with the name of a split decides.
func (m *Mixture) Add(path string) {
	end := -1
	for element := range strings.SplitSeq(path, "/") {
		end += 1 + len(element)
		if split := leadingSplit(element); split == "train" {
			m.Train = cmp.Or(m.Train, path[:end])
			return
		} else if split != "" {
			m.HeldOut = cmp.Or(m.HeldOut, path[:end])
			return
		}
	}
}

// Found reports whether both kinds of path were added.
func (m *Mixture) Found() bool { return m.Train != "" && m.HeldOut != "" }

// leadingSplit returns the split of a name such as val2017, testset.csv or trainA, or "".
func leadingSplit(name string) string {
	rest := strings.TrimLeftFunc(name, unicode.IsLetter)
	word := name[:len(name)-len(rest)]
	if len(word) < len("val") {
		return ""
	}
	word = strings.ToLower(strings.TrimRight(word, "AB"))
	for _, suffix := range []string{"set", "data", "list"} {
		word = strings.TrimSuffix(word, suffix)
	}
	return Keywords[word]
}
