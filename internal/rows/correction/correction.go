// Package correction lists the cases in which an earlier release read different rows or labels from the same files and
// options, so that a position which that release has saved no longer applies.
//
// To add a correction, add a row to table.go, and report it where the code meets the case. Storage reports it with
// note.Sink.Correct. The user sees a correction only if such a position is loaded, or if an old index is verified.
package correction

import (
	"fmt"
	"slices"
	"strings"
)

// Release identifies an earlier release of shardfeed.
type Release int

// The releases that have been corrected. V12 includes all releases before it.
const (
	V12 Release = iota
	V13
)

// Prefix returns the text that precedes the reason of a correction whose LastWrong is r. It must not change, because
// indexes store it.
func (r Release) Prefix() string {
	if r == V13 {
		return "since v0.14.0, "
	}
	return ""
}

// A Correction describes how the rows or labels of a dataset differ from those that earlier releases read.
type Correction struct {
	LastWrong Release // the last release that read the wrong rows or labels
	Reason    string  // a clause such as "links in a tar archive are now read"
}

// With returns c with the verbs in its reason replaced by args, as by fmt.Sprintf.
func (c Correction) With(args ...any) Correction {
	c.Reason = fmt.Sprintf(c.Reason, args...)
	return c
}

// String returns the text that the user sees.
func (c Correction) String() string { return c.LastWrong.Prefix() + c.Reason }

// Affecting returns the elements of all that apply to the positions that release r has saved.
func Affecting(r Release, all []Correction) []Correction {
	return slices.DeleteFunc(slices.Clone(all), func(c Correction) bool { return c.LastWrong < r })
}

// Sorted sorts all by text, and removes duplicates.
func Sorted(all []Correction) []Correction {
	slices.SortFunc(all, func(a, b Correction) int { return strings.Compare(a.String(), b.String()) })
	return slices.Compact(all)
}

// Texts returns the result of String for each element of all.
func Texts(all []Correction) (texts []string) {
	for _, c := range all {
		texts = append(texts, c.String())
	}
	return texts
}
