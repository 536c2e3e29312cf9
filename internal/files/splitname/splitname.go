// Package splitname recognizes dataset splits (train, validation and test) in file and directory names.
package splitname

import (
	"slices"
	"strings"
	"unicode"

	"github.com/shardfeed/shardfeed/internal/encoding/stabletext"
)

// Keywords maps each keyword to the split that it denotes. Except for t10k, the keywords are those of the Hugging
// Face datasets library. Callers must not modify the map.
var Keywords = map[string]string{
	"train": "train", "training": "train",
	"validation": "validation", "valid": "validation", "val": "validation", "dev": "validation",
	"test": "test", "testing": "test", "eval": "test", "evaluation": "test", "t10k": "test",
}

// Words splits name into lowercase runs of letters. It replaces "t10k" with "test".
func Words(name string) []string {
	name = strings.ReplaceAll(strings.ToLower(stabletext.Mask(name)), "t10k", "test")
	return strings.FieldsFunc(name, func(r rune) bool { return !unicode.IsLetter(r) })
}

// Has reports whether name contains a keyword for the given split.
func Has(name, split string) bool {
	return slices.ContainsFunc(Words(name), func(word string) bool { return Keywords[word] == split })
}

// stopWords lists generic words in file names that do not describe the content.
var stopWords = strings.Fields("batch chunk data dataset image images of part set shard split")

// Topic returns the descriptive words in a file name, omitting the extension, split keywords and stop words. For
// example, the topic of "news_train_data.csv" is "news".
func Topic(name string) string {
	name, _, _ = strings.Cut(name, ".")
	return strings.Join(slices.DeleteFunc(Words(name), func(w string) bool { return Keywords[w] != "" || slices.Contains(stopWords, w) }), " ")
}

// IsHeldOut reports whether a directory's name denotes nothing but validation or test data, like val2017, TestSet or
// holdout.
func IsHeldOut(name string) bool {
	words := slices.DeleteFunc(Words(name), func(word string) bool { return slices.Contains(stopWords, word) })
	word := strings.TrimSuffix(strings.Join(words, ""), "set")
	split := Denoted(name)
	return word == "holdout" || word == "heldout" || split != "" && split != "train"
}
