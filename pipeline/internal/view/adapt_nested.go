package view

import "strings"

// This file reconciles sources whose formats flatten nested values differently. For example, a chat dataset has
// the columns messages.role and messages.content in Parquet, but a single column messages in JSON. If the flat
// columns of the sources do not match, each source rebuilds the nested column from them. This file decides which
// columns to rebuild, adapt_nested_paths.go finds their fields, and adapt_nested_rows.go builds their values.
//
// In these files, top is the name of a top-level column, such as messages for the flat column messages.role.

// flatField is one flattened field of a nested column.
type flatField struct {
	column int      // the index of the flat column in the table
	path   []string // the path of the field within the nested column: see shards.Table.Paths
}

// markForNesting finds the top-level column that contains the given column, and marks it to be rebuilt in each table
// that has flattened it. It reports whether any table has changed.
func (r *Reader) markForNesting(column string) (changed bool) {
	tables := r.typedTables()
	top := topLevelColumn(tables, column)
	fieldsByTable, ok := r.rebuildableFields(tables, top)
	if !ok {
		return false
	}
	for i, t := range tables {
		if t.storesFlattened(top, fieldsByTable[i]) {
			t.nestedFields[top] = fieldsByTable[i]
			changed = true
		}
	}
	return changed
}

// topLevelColumn returns the top-level column that contains a flat column. It uses the path in the schema of some table.
// If no schema has one, it guesses from the part of the name before the first dot.
func topLevelColumn(tables []*sourceTable, column string) string {
	for _, t := range tables {
		if path := t.Paths()[column]; path != nil {
			return path[0]
		}
	}
	top, _, _ := strings.Cut(column, ".")
	return top
}

// rebuildableFields returns the fields of top in each table. ok is true if top is nested in at least one table, and
// every table can rebuild it.
func (r *Reader) rebuildableFields(tables []*sourceTable, parent string) (fieldsByTable [][]flatField, ok bool) {
	classes := map[string][]string{} // the class names seen so far, by flat column
	isNestedAnywhere := false
	for _, t := range tables {
		fields := t.flattenedFields(parent)
		if fields == nil { // the fields are unknown, or the user has selected some of them by name
			return nil, false
		}
		if t.nestedFields[parent] != nil { // top is rebuilt already, and the sources still do not match
			return nil, false
		}
		for _, f := range fields {
			c := t.Columns()[f.column]
			rebuildsAsJSON := !r.encodesValues       // with Options.Whole, the rebuilt column has a binary encoding instead
			if c.Kind == "image" && rebuildsAsJSON { // images in JSON could not be decoded
				return nil, false
			}
			if bothSetAndDifferent(classes[c.Name], c.Classes) { // one label would have different meanings
				return nil, false
			}
			if c.Classes != nil {
				classes[c.Name] = c.Classes
			}
			if isSubfield := len(f.path) > 0; isSubfield || isNested(c) {
				isNestedAnywhere = true
			}
		}
		fieldsByTable = append(fieldsByTable, fields)
	}
	return fieldsByTable, isNestedAnywhere
}

// storesFlattened reports whether the table has flattened top into the given fields: into several columns, into one
// column such as "top.a", or into a ragged array that stands for lists of lists.
func (t *sourceTable) storesFlattened(parent string, fields []flatField) bool {
	if len(fields) > 1 {
		return true
	}
	c := t.Columns()[fields[0].column]
	isListOfLists := isRagged(c) && len(c.Shape) > 1
	return c.Name != parent || isListOfLists
}

// isPartOfRebuiltColumn reports whether a column that was read from the table goes into a rebuilt nested column.
func (t *sourceTable) isPartOfRebuiltColumn(name string) bool {
	if t.adapted == nil { // t.adapted lists the columns after rebuilding, and is nil if none have changed
		return false
	}
	isSubfield := !hasColumn(t.adapted, name) // top has replaced it
	isParent := t.nestedFields[name] != nil
	return isSubfield || isParent
}
