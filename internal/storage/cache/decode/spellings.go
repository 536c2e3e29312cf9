package decode

import (
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// MarkRespelled sets the Fault of the columns in types whose names differ only in case, unless a file has both. Such
// names almost always mean one column, which would otherwise be read as two that are each null in some files. files
// yields the name and the columns of each file that types was merged from.
func MarkRespelled(types []format.Column, files iter.Seq2[string, []format.Column]) {
	spellings := map[string][]int{} // indices into types, by lower-case name
	for i, c := range types {
		key := strings.ToLower(c.Name)
		spellings[key] = append(spellings[key], i)
	}
	if len(spellings) == len(types) {
		return
	}
	firstFile := map[string]string{} // by column name
	shareFile := map[string]bool{}   // by lower-case name
	for file, columns := range files {
		seen := map[string]bool{}
		for _, c := range columns {
			key := strings.ToLower(c.Name)
			shareFile[key] = shareFile[key] || seen[key]
			seen[key] = true
			if firstFile[c.Name] == "" {
				firstFile[c.Name] = file
			}
		}
	}
	for key, indices := range spellings {
		if len(indices) == 1 || shareFile[key] {
			continue
		}
		first := types[indices[0]].Name
		for _, i := range indices {
			other := types[max(i, indices[1])].Name
			types[i].Fault = RespelledError(first, firstFile[first], other, firstFile[other]).Error()
		}
	}
}

// RespelledError returns the error for a column that is called name in file, but otherName in otherFile.
func RespelledError(name, file, otherName, otherFile string) error {
	return fmt.Errorf("column %q of %s and column %q of %s %s; give the column the same name in all files, "+
		"or list only the other columns in Options.Columns", name, file, otherName, otherFile, note.RespelledPhrase)
}

// withoutRespelledFaults returns a copy of types without the faults that MarkRespelled has set. A format distrusts the
// type of a column that has a fault, but these types are right.
func withoutRespelledFaults(types []format.Column) []format.Column {
	types = slices.Clone(types)
	for i := range types {
		if note.IsRespelledFault(types[i].Fault) {
			types[i].Fault = ""
		}
	}
	return types
}
