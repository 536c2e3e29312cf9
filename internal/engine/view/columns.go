package view

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine/keep"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file checks that all sources of a dataset have compatible columns, and finds a common type for each column.
// Every table is compared with the first one, which is called the reference.

// columnMismatchError reports that a column is missing from a source or has incompatible types in two sources.
type columnMismatchError struct {
	error
	column string
}

func (e columnMismatchError) Unwrap() error { return e.error }

// matchColumns checks that all tables have compatible columns and appends the merged schema to s.Columns. It records
// the position of each column in the tables' columnMap fields. Columns for which skip returns true are ignored.
func (s *schema) matchColumns(skip func(t *sourceTable, name string) bool) error {
	tables := s.tablesWithSchema() // all but streams of opaque bytes, which have no columns
	m := columnMatcher{
		schema:           s,
		skip:             skip,
		reference:        tables[0],
		referencePaths:   tables[0].Paths(),
		firstWithClasses: map[string]*sourceTable{},
	}
	for _, t := range tables {
		if err := m.matchTable(t); err != nil {
			return err
		}
		if err := cmp.Or(m.checkCategories(t), m.checkHashes(t)); err != nil {
			return err
		}
	}
	return nil
}

// columnMatcher merges the schemas of several tables by comparing each with a reference table.
type columnMatcher struct {
	schema           *schema
	skip             func(t *sourceTable, name string) bool
	reference        *sourceTable
	referencePaths   map[string][]string     // struct field paths in the reference table, by column name
	firstWithClasses map[string]*sourceTable // for each label column, the first table that names its classes
}

// matchTable checks that t has the same columns as the reference table, in any order, and merges their types into the
// output schema.
func (m *columnMatcher) matchTable(t *sourceTable) error {
	paths := t.Paths()
	unmatched := map[string]int{} // the indices of t's columns that have not been matched yet, by name
	for i, c := range t.effectiveColumns() {
		if !m.skip(t, c.Name) {
			unmatched[c.Name] = i
		}
	}
	for _, want := range m.reference.effectiveColumns() {
		if m.skip(m.reference, want.Name) {
			continue
		}
		i, ok := unmatched[want.Name]
		if !ok {
			got := fmt.Sprintf("no column %q (available columns: %q)", want.Name, columnNames(t.effectiveColumns()))
			return m.mismatchError(want.Name, t, got, "that column")
		}
		if err := m.mergeColumn(t, i, want); err != nil {
			return err
		}
		if err := m.checkPath(t, want.Name, paths[want.Name]); err != nil {
			return err
		}
		delete(unmatched, want.Name)
	}
	if len(unmatched) > 0 {
		extra := slices.Sorted(maps.Keys(unmatched))
		return m.mismatchError(extra[0], t, fmt.Sprintf("the columns %q", extra), "none of them")
	}
	return nil
}

// mergeColumn merges column i of t into the output schema, widening the output type if necessary. want is the
// corresponding column of the first table, for use in error messages.
func (m *columnMatcher) mergeColumn(t *sourceTable, i int, want storage.Column) error {
	s := m.schema
	c := t.effectiveColumns()[i]
	if s.set.packing != nil {
		c = asUint8Lists(c) // packing treats bytes as lists of uint8
	}
	// t.columnMap[k] is the index in t of s.Columns[k]. The columns are merged in the order of s.Columns.
	t.columnMap = append(t.columnMap, i)
	outputIndex := len(t.columnMap) - 1
	if t == m.reference { // the reference comes first, and creates the entries
		s.Columns = append(s.Columns, c)
	}
	common, ok := s.reconcileColumn(t, c, outputIndex)
	if !ok {
		if advice := cmp.Or(s.floatConversionAdvice(t, c, want), s.floatConversionAdvice(m.reference, want, c)); advice != "" {
			err := fault.Option("Options.Types", fmt.Errorf(columnsDifferFormat+"%s",
				t.index, t.name, describeColumn(c), m.reference.index, m.reference.name, describeColumn(want), advice))
			return columnMismatchError{error: err, column: c.Name}
		}
		return m.mismatchError(c.Name, t, describeColumn(c), describeColumn(want))
	}
	s.Columns[outputIndex] = common
	return m.checkClasses(t, c)
}

// checkClasses returns an error if the label column c has different class names in t than in an earlier table. Tables
// without class names are ignored.
func (m *columnMatcher) checkClasses(t *sourceTable, c storage.Column) error {
	if c.Classes == nil {
		return nil
	}
	first := m.firstWithClasses[c.Name]
	if first == nil {
		m.firstWithClasses[c.Name] = t
		return nil
	}
	firstClasses := first.effectiveColumns()[columnIndex(first.effectiveColumns(), c.Name)].Classes
	if bothSetAndDifferent(c.Classes, firstClasses) {
		shortened := func(classes []string) []string { return classes[:min(20, len(classes))] }
		got := fmt.Sprintf("the classes %q in column %q", shortened(c.Classes), c.Name)
		return m.schemaError(t, got, first, fmt.Sprintf("%q", shortened(firstClasses)))
	}
	return nil
}

// checkPath returns an error if the named column refers to a different struct field in t than in the first table. For
// example, "a.b" may be field b of struct a in one table, and a field named "a.b" in another.
func (m *columnMatcher) checkPath(t *sourceTable, column string, path []string) error {
	// Paths matter only for unpacked rows with Options.Whole, which are rebuilt into the structs of the reference.
	rebuildsStructs := m.schema.encodesValues && m.schema.set.packing == nil
	wantPath := m.referencePaths[column]
	if rebuildsStructs && bothSetAndDifferent(path, wantPath) {
		got := fmt.Sprintf("column %q at field path %q", column, path)
		return m.mismatchError(column, t, got, fmt.Sprintf("that column at field path %q", wantPath))
	}
	return nil
}

// checkCategories returns an error if t's categorical columns have different categories from the first table's. The
// check is skipped for packed datasets.
func (m *columnMatcher) checkCategories(t *sourceTable) error {
	rowsArePacked := m.schema.set.packing != nil
	if rowsArePacked || maps.EqualFunc(t.Categories(), m.reference.Categories(), slices.Equal) {
		return nil
	}
	return fault.Optionf("pipeline: the categorical columns of source %d (%s) and source 0 (%s) have different categories; "+
		"pass the same category list for both in Options.Types", t.index, t.name, m.reference.name)
}

// mismatchError returns an error reporting that the named column differs between t and the first table. got describes
// the column in t, and want describes it in the first table.
func (m *columnMatcher) mismatchError(column string, t *sourceTable, got, want string) error {
	return columnMismatchError{error: m.schemaError(t, got, m.reference, want), column: column}
}

const columnsDifferFormat = "pipeline: the columns of the sources differ: source %d (%s) has %s, but source %d (%s) has %s; "

// schemaError returns an error reporting that tables a and b have different columns, with advice on how to fix it.
// detailA and detailB describe what was found in each table.
func (m *columnMatcher) schemaError(a *sourceTable, detailA string, b *sourceTable, detailB string) error {
	advice := "select matching columns with Options.Columns, or convert one of the sources"
	if m.schema.set.packing != nil {
		advice += "; " + keep.FillAdvice
	} else if hasColumn(m.reference.effectiveColumns(), inputIDs) { // tokenized data, which the user may pack later
		advice += "; if you intend to pack the sources, pack each one before combining them"
	}
	return fault.Optionf(columnsDifferFormat+advice, a.index, a.name, detailA, b.index, b.name, detailB)
}

// bothSetAndDifferent reports whether two lists, such as class names or field paths, are both non-nil and differ.
func bothSetAndDifferent(a, b []string) bool { return a != nil && b != nil && !slices.Equal(a, b) }
