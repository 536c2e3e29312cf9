package discover

import (
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/storage/discover/filelist"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

const digits = "0123456789"

func isDigit[C byte | rune](c C) bool { return '0' <= c && c <= '9' }

// warnNonNumericOrder warns if the alphabetical order of files differs from their numeric order, as when 10.csv
// precedes 2.csv.
func warnNonNumericOrder(notes note.Sink, files []source.File) {
	if a, b := findMisorderedPair(namesOf(files)); a != "" {
		notes.Warnf("files are read in alphabetical order, so %s comes before %s; "+
			"for numeric order, pad the numbers with zeros", a, b)
	}
}

// findMisorderedPair returns two names that differ only in their numbers and are in alphabetical but not numeric
// order, such as "a10" and "a2". It returns empty strings if there is no such pair.
func findMisorderedPair(names []string) (first, second string) {
	numbers := func(name string) []string { return strings.FieldsFunc(name, func(r rune) bool { return !isDigit(r) }) }
	last := map[string]string{}
	for _, name := range names {
		text := strings.Join(strings.FieldsFunc("/"+name+"/", isDigit), "0")
		if before := last[text]; before < name && slices.CompareFunc(numbers(before), numbers(name), filelist.CompareNumbers) > 0 {
			return before, name
		}
		last[text] = name
	}
	return "", ""
}
