package retype

import (
	"cmp"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/shards/internal/format"
)

const (
	maxCategories = 200_000 // maximum number of categories per column
	maxLogged     = 1000    // maximum number of category names in one scan log record
)

// Seen collects the categories found in one part of a dataset. The maps are keyed by column name.
type Seen struct {
	Names   map[string]map[string]bool
	Classes map[string][]string // class names stored in the file
}

// WorthLogging reports whether s is suitable for the scan log: it has at most maxLogged names, and all are valid
// UTF-8, as JSON requires.
func (s Seen) WorthLogging() bool {
	n := 0
	for _, names := range s.Names {
		for name := range names {
			n++
			if n > maxLogged || strings.ToValidUTF8(name, "") != name {
				return false
			}
		}
	}
	return true
}

// Add records the categories that occur in columns. It ignores columns that are not listed in r.Categories.
func (s Seen) Add(r Options, columns []format.Column) error {
	for _, c := range columns {
		if _, ok := r.Categories[c.Name]; !ok {
			continue
		}
		names, null, err := r.categoryNames(c)
		s.Classes[c.Name] = c.Classes
		if s.Names[c.Name] == nil {
			s.Names[c.Name] = map[string]bool{}
		}
		for i, name := range names {
			if !null[i] {
				s.Names[c.Name][name] = true
			}
		}
		if err = cmp.Or(CheckCount(c.Name, s.Names[c.Name]), err); err != nil {
			return err
		}
	}
	return nil
}

// CheckCount returns an error if a column has too many categories.
func CheckCount(column string, names map[string]bool) error {
	if len(names) > maxCategories {
		return fault.Optionf("column %q has more than %d categories; choose a type other than category for it in Options.Types",
			column, maxCategories)
	}
	return nil
}
