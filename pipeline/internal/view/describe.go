package view

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
)

// This file describes a set in a form that cursors store, so that a resumed run can detect a different dataset.
// The description is a list of "facts", which are short strings that each operation adds, such as "100 rows".

// namesSeparator separates the facts from the names of the sources in a description.
const namesSeparator = "; the sources "

// Describe returns the text for sampler.Distributed.Data: the facts, and the names of the sources if there
// are several. It is "" for a table without operations.
func (s *Set) Describe() string {
	if len(s.facts) < 2 { // a table starts with one fact, its number of rows
		return ""
	}
	names := s.Paths()
	if len(names) == 1 {
		return strings.Join(s.facts, "; ")
	}
	return strings.Join(s.facts, "; ") + namesSeparator + strings.Join(names, ", ")
}

// genericName matches the parts of a path that don't tell one source from another.
var genericName = lazy.Regexp(`^(|data|train|index(\..*)?)$|[*?\[{]|[0-9a-f]{16}`)

// shortName returns the last distinctive element of a path, which stays the same if the dataset is moved.
func shortName(path string) string {
	for _, name := range slices.Backward(strings.Split(strings.ToValidUTF8(path, "_"), "/")) {
		if !genericName().MatchString(name) {
			return name
		}
	}
	return "data"
}

// Compare returns an error if the set differs from saved, an earlier result of Describe. If only the names of
// the sources differ, it just warns, because the files may have been moved.
func (s *Set) Compare(saved string, warn func(string)) error {
	savedFacts, savedNames, _ := strings.Cut(saved, namesSeparator)
	currentFacts, currentNames, _ := strings.Cut(s.Describe(), namesSeparator)
	sorted := func(names string) []string { return slices.Sorted(strings.SplitSeq(names, ", ")) }
	sourcesReordered := savedNames != currentNames && slices.Equal(sorted(savedNames), sorted(currentNames))
	var expected, actual string // the parts that differ, for the error message
	switch {
	case sourcesReordered:
		expected = "the sources " + savedNames
		actual = "the same sources in the order " + currentNames
	case savedFacts != currentFacts:
		expected = factsMissingFrom(savedFacts, currentFacts)
		actual = factsMissingFrom(currentFacts, savedFacts)
		bothHaveNames := savedNames != "" && currentNames != ""
		if bothHaveNames && savedNames != currentNames {
			expected += namesSeparator + savedNames
			actual += namesSeparator + currentNames
		}
	case savedNames != currentNames:
		warn(fmt.Sprintf("the source names have changed from %s to %s since the state was saved; "+
			"resuming anyway because their sizes match", savedNames, currentNames))
		return nil
	default:
		return nil
	}
	return fmt.Errorf("sampler: the saved state is from a different dataset: expected [%s], but got [%s]; "+
		"use the original dataset, or start a new run", expected, actual)
}

// factsMissingFrom returns up to 8 of the facts that are not in other. If there are none, it returns all facts.
func factsMissingFrom(facts, other string) string {
	if facts == "" {
		return "all rows of one source"
	}
	others := strings.Split(other, "; ")
	missing := slices.DeleteFunc(strings.Split(facts, "; "), func(fact string) bool { return slices.Contains(others, fact) })
	if len(missing) == 0 {
		return facts
	}
	return strings.Join(missing[:min(8, len(missing))], "; ")
}

// Version returns a hash that changes if the samples do: see shards.Table.Version.
func (s *Set) Version() string {
	text := s.Describe()
	for _, t := range s.tables() {
		if t.Table != nil {
			text += t.Version() + t.lossMask + strings.Join(t.keep, " ")
		}
	}
	return fmt.Sprintf("%.16x", sha256.Sum256([]byte(text)))
}
