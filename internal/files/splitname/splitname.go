// Package splitname has the words that name the splits of a data set.
package splitname

import (
	"slices"
	"strings"
	"unicode"
)

// Keywords has the split that each word names. All but t10k are those of Python's datasets.
// Callers must not change it.
var Keywords = map[string]string{
	"train": "train", "training": "train",
	"validation": "validation", "valid": "validation", "val": "validation", "dev": "validation",
	"test": "test", "testing": "test", "eval": "test", "evaluation": "test", "t10k": "test",
}

// Words returns the runs of letters in a name, in lower case. t10k becomes test.
func Words(name string) []string {
	name = strings.ReplaceAll(strings.ToLower(name), "t10k", "test")
	return strings.FieldsFunc(name, func(r rune) bool { return !unicode.IsLetter(r) })
}

// Has reports whether a name has a keyword of a split.
func Has(name, split string) bool {
	return slices.ContainsFunc(Words(name), func(word string) bool { return Keywords[word] == split })
}
