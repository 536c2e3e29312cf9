package csv

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
)

// This file supports the settings of a dataset card.

// CheckSetting returns an error if Options.CSV does not accept the value for the setting key.
func CheckSetting(key, value string) error {
	return (&options{skipLines: map[int]bool{}}).set(key, value)
}

// repeatsCardNames reports whether fields, the file's first row, consists of the column names in the dataset card. The row
// is then a header, even though a card with names implies that there is none.
func (t *rowReader) repeatsCardNames(fields [][]byte) bool {
	return slices.EqualFunc(fields, t.opts.cardNames, func(field []byte, name string) bool { return string(field) == name })
}

// applyCardNames replaces the column names with those in the dataset card, if it has any.
func (t *rowReader) applyCardNames() error {
	names := t.opts.cardNames
	if names == nil {
		return nil
	}
	hasTrailingSeparator := len(t.names) == len(names)+1 && t.isUnnamed[len(names)]
	hasRepeats := len(slices.Compact(slices.Sorted(slices.Values(names)))) < len(names)
	if len(t.names) != len(names) && !hasTrailingSeparator || hasRepeats {
		return t.File.Err(fault.Option("Options.Split", fmt.Errorf("the file has %d columns, which need distinct names, but the dataset card lists %q; "+
			"correct the card, or open the files by name to read them without it", len(t.names), names)))
	}
	copy(t.names, names)
	clear(t.isUnnamed[:len(names)])
	t.indexLevels = 0
	return nil
}
