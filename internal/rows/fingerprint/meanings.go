package fingerprint

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/rows/timeunit"
)

// This file records the unit of each time column and the columns of each matrix, so that a resume cannot silently change
// what their numbers mean. They are recorded for the whole run, because they also depend on its other sources: all
// sources deliver times in the finest unit of any of them, and a matrix in the column order of the first one.

const (
	timeKey   = "time="
	matrixKey = "matrix="
	// maxListedBytes limits the size of a state. A longer list of a matrix's columns is stored as hashMark and its hash.
	maxListedBytes = 512
	hashMark       = "#"
)

// A Meaning says how to interpret the numbers in one column of the batches. It is stored as an entry such as
// time=created:time[us] or matrix=x:age,income. The names in it are escaped as in a URL's query.
type Meaning struct {
	key    string // timeKey or matrixKey
	column string
	value  string
}

// TimeMeaning returns the Meaning of a column that counts the given unit.
func TimeMeaning(column string, unit time.Duration) Meaning {
	return Meaning{timeKey, url.QueryEscape(column), timeunit.TypeName(unit)}
}

// MatrixMeaning returns the Meaning of a matrix that consists of the columns in members.
func MatrixMeaning(matrix string, members []string) Meaning {
	escaped := make([]string, len(members))
	for i, member := range members {
		escaped[i] = url.QueryEscape(member)
	}
	list := strings.Join(escaped, ",")
	if len(list) > maxListedBytes {
		list = hashMark + hashNames(members...)
	}
	return Meaning{matrixKey, url.QueryEscape(matrix), list}
}

func (m Meaning) encode() string { return m.key + m.column + ":" + m.value }

// decodeMeaning is the inverse of encode. ok is false for any other entry of a fingerprint.
func decodeMeaning(entry string) (m Meaning, ok bool) {
	key, rest, _ := strings.Cut(entry, "=")
	m.key = key + "="
	m.column, m.value, ok = strings.Cut(rest, ":")
	return m, ok && (m.key == timeKey || m.key == matrixKey)
}

// CheckMeanings returns an error if a column has lost a meaning that it has in saved, and has gained another one. So
// columns may come and go, and so may sources for whose matrix the user has listed different columns on purpose.
func (saved Files) CheckMeanings(current Files) error {
	for _, old := range saved.Meanings {
		if slices.Contains(current.Meanings, old) {
			continue
		}
		for _, m := range current.Meanings {
			if m.key == old.key && m.column == old.column && !slices.Contains(saved.Meanings, m) {
				return m.changedError(old)
			}
		}
	}
	return nil
}

// changedError returns the error for a column whose meaning was old, and is now m.
func (m Meaning) changedError(old Meaning) error {
	if m.key == timeKey {
		return fault.Optionf("the unit of column %q has changed from %s to %s since the state was saved, so the same times would "+
			"become different numbers; to keep the unit, set the column's type to %q in Options.Types, in every source that has it",
			unescape(m.column), old.value, m.value, old.value)
	}
	lists := ""
	if !strings.HasPrefix(old.value, hashMark) && !strings.HasPrefix(m.value, hashMark) {
		lists = fmt.Sprintf(" from %q to %q", old.members(), m.members())
	}
	return fault.Optionf("the columns of matrix %q have changed%s since the state was saved, so its features would not line up; "+
		"list the original columns in their original order in Options.Matrices, or rename the matrix if the model expects the new ones",
		unescape(m.column), lists)
}

func (m Meaning) members() (names []string) {
	for name := range strings.SplitSeq(m.value, ",") {
		names = append(names, unescape(name))
	}
	return names
}

// unescape returns the name that was escaped as text, or text itself if it is malformed.
func unescape(text string) string {
	name, _ := url.QueryUnescape(text)
	return cmp.Or(name, text)
}
