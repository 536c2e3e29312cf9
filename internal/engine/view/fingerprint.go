package view

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/rows/fingerprint"
)

// Fingerprint returns the fingerprint of the set's files, which is zero if it has none. The first call reads excerpts
// of the files.
func (s *Set) Fingerprint() fingerprint.Dataset {
	s.fingerprintOnce.Do(func() {
		var listings []*fingerprint.Listing
		rows, classes := 0, map[string][]string{}
		for _, t := range s.tables() {
			if listing := t.fileTraits().Files; listing != nil {
				listings = append(listings, listing)
			}
		}
		if !s.hasStreams { // a stream has no row count, and its categories are listed in its options
			for _, table := range slices.Backward(s.Tables()) { // the first table's names take precedence
				rows += table.Len()
				for _, column := range table.Columns() {
					if column.Classes != nil {
						classes[column.Name] = column.Classes
					}
				}
				maps.Copy(classes, table.Categories())
			}
		}
		s.fingerprint = fingerprint.New(listings, rows, classes, s.warn)
	})
	return s.fingerprint
}

// Meanings returns the distinct meanings that the time columns and matrices of the set's tables have in its batches.
func (s *Set) Meanings() (all []fingerprint.Meaning) {
	tables := slices.DeleteFunc(s.tables(), func(t *sourceTable) bool { return t.Table == nil }) // passthrough data
	finest := map[string]time.Duration{}                                                         // see chooseTimeScales
	for _, t := range tables {
		for column, unit := range t.readTimeUnits() {
			if !t.isTransformed() {
				finest[column] = min(unit, cmp.Or(finest[column], unit))
			}
		}
	}
	add := func(m fingerprint.Meaning) {
		if !slices.Contains(all, m) {
			all = append(all, m)
		}
	}
	for _, t := range tables {
		units := t.readTimeUnits()
		for _, column := range slices.Sorted(maps.Keys(units)) {
			if !t.isTransformed() { // a transform receives the unit of its own files
				units[column] = finest[column]
			}
			add(fingerprint.TimeMeaning(column, units[column]))
		}
		members := t.fileTraits().Members
		for _, matrix := range slices.Sorted(maps.Keys(members)) {
			add(fingerprint.MatrixMeaning(matrix, members[matrix]))
		}
	}
	return all
}

// readTimeUnits returns the units of the time columns that t reads as numbers, by themselves or into a matrix.
func (t *sourceTable) readTimeUnits() map[string]time.Duration {
	traits, units := t.fileTraits(), map[string]time.Duration{}
	for _, c := range t.Table.Columns() {
		for _, name := range append([]string{c.Name}, traits.Members[c.Name]...) {
			if traits.Units[name] > 0 && c.Kind == "number" {
				units[name] = traits.Units[name]
			}
		}
	}
	return units
}

// SetImageCorrections records the corrections that affect how the set's images are decoded.
func (s *Set) SetImageCorrections(corrections []correction.Correction) {
	s.imageCorrections = corrections
}

// Corrections returns the Traits.Corrections of all tables and streams of the set, and those of its operations and images.
func (s *Set) Corrections() []correction.Correction {
	all := slices.Clone(s.imageCorrections)
	for _, t := range s.tables() {
		all = append(all, t.corrections()...)
		if t.hasCorrectedSpans {
			all = append(all, correction.PackedPadding)
		}
		if t.hasReorderedMatrix {
			all = append(all, correction.FirstSourceMatrixOrder)
		}
	}
	if len(s.findNodes(func(node *Set) bool { return node.hasFineWeights })) > 0 {
		all = append(all, correction.SmallWeight)
	}
	return correction.Sorted(all)
}

// HasMixture reports whether s or one of its inputs is a mixture.
func (s *Set) HasMixture() bool {
	return len(s.findNodes(func(node *Set) bool { return node.weights != nil })) > 0
}

// corrections returns the Traits.Corrections that affect the batches. Packed rows don't contain the fixed lists.
func (t *sourceTable) corrections() []correction.Correction {
	traits := t.fileTraits()
	all := slices.Clone(traits.Corrections)
	if t.readMode.isPacked() && !t.isTransformed() {
		for column := range traits.FixedLists {
			all = slices.DeleteFunc(all, func(c correction.Correction) bool { return c == correction.SparedList.With(column) })
		}
	}
	return all
}

// HasOnlyFiles reports whether all tables of the set are files, so that its fingerprint covers all rows.
func (s *Set) HasOnlyFiles() bool { return len(s.Tables()) == len(s.tables()) }

// HashSelection returns a hash of a list of rows, or "" if rows is nil.
func HashSelection(rows []int) string {
	if rows == nil {
		return ""
	}
	return hashNumbers(rows)
}
