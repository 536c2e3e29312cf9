package view

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"net/url"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/encoding/stabletext"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file makes sure that a code of a hashed column means the same in all sources, and after a run resumes.

// hashTypes returns the type of each hashed column that t reads, such as "hash:1000". isKnown is false if the user's
// code produces the rows.
func (t *sourceTable) hashTypes() (types map[string]string, isKnown bool) {
	table, _ := t.Table.(*storage.Table)
	if t.isCustom() {
		table = t.customSource().shardsTable
	}
	if table == nil {
		return nil, false
	}
	types = map[string]string{}
	traits := table.Traits()
	for _, c := range table.Columns() {
		for _, name := range append([]string{c.Name}, traits.Members[c.Name]...) {
			if typeName := traits.Encodings[name].Hash(); typeName != "" {
				types[name] = typeName
			}
		}
	}
	return types, !t.isTransformed()
}

// addHashProperties adds the hashed columns to the dataset description stored in checkpoints.
func (s *Set) addHashProperties() {
	types, _ := s.table.hashTypes()
	byType := map[string][]string{}
	for _, column := range slices.Sorted(maps.Keys(types)) {
		byType[types[column]] = append(byType[types[column]], column)
	}
	for _, typeName := range slices.Sorted(maps.Keys(byType)) {
		columns := byType[typeName]
		which := "column " + url.PathEscape(columns[0]) // commas and semicolons separate properties
		if len(columns) > 1 {
			which += fmt.Sprintf(" and %d more (%.4x)", len(columns)-1, sha256.Sum256([]byte(stabletext.Sprintf("%q", columns))))
		}
		s.addProperty("the type %s for %s", typeName, which)
	}
}

// checkHashes returns an error if a column that is read is hashed differently in t and in the first table.
func (m *columnMatcher) checkHashes(t *sourceTable) error {
	got, isGotKnown := t.hashTypes()
	want, isWantKnown := m.reference.hashTypes()
	for _, column := range slices.Sorted(slices.Values(slices.AppendSeq(slices.Collect(maps.Keys(got)), maps.Keys(want)))) {
		areComparable := isGotKnown && isWantKnown || got[column] != "" && want[column] != ""
		if got[column] != want[column] && areComparable && !m.skip(t, column) {
			return fault.Optionf("pipeline: column %q has %s in source %d (%s), but %s in source 0 (%s); "+
				"give it the same type for both in Options.Types", column, describeHash(got[column]), t.index, t.name,
				describeHash(want[column]), m.reference.name)
		}
	}
	return nil
}

func describeHash(typeName string) string {
	if typeName == "" {
		return "values that are not hashed"
	}
	return "the type " + typeName
}
