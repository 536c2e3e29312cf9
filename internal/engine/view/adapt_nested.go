package view

import "strings"

// This file reconciles sources whose formats flatten nested values differently. For example, a chat dataset has
// the columns messages.role and messages.content in Parquet, but a single column messages in JSON. If the flat
// columns of the sources do not match, each source rebuilds the nested column from them. This file decides which
// columns to rebuild, adapt_nested_paths.go finds their fields, and adapt_nested_rows.go builds their values.
//
// In these files, a parent is a top-level column, such as messages for the flat column messages.role.

// flatField describes a struct field that is stored as a separate column, such as "meta.author".
type flatField struct {
	column int      // the index of the flat column in the table
	path   []string // the field's path within the struct, such as ["author"]
}

// markForNesting arranges for a flattened column, such as "meta.author", to be merged back into its parent column
// ("meta") in every source that stores it flattened. It reports whether any source was affected.
func (s *schema) markForNesting(column string) (changed bool) {
	tables := s.tablesWithSchema()
	top := topLevelColumn(tables, column)
	fieldsByTable, ok := s.findStructFields(tables, top)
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

// topLevelColumn returns the top-level parent of a flattened column, such as "meta" for "meta.author". It consults the
// tables' schemas first, and falls back to the part of the name before the first dot.
func topLevelColumn(tables []*sourceTable, column string) string {
	for _, t := range tables {
		if path := t.Paths()[column]; path != nil {
			return path[0]
		}
	}
	top, _, _ := strings.Cut(column, ".")
	return top
}

// findStructFields finds, in each table, the flattened columns that make up the struct column parent, such as
// "meta.author" for "meta". ok is false if parent is not nested in any table, or if some table cannot reassemble it.
func (s *schema) findStructFields(tables []*sourceTable, parent string) (fieldsByTable [][]flatField, ok bool) {
	classes := map[string][]string{} // the class names seen so far, by flat column
	isNestedAnywhere := false
	for _, t := range tables {
		fields := t.flattenedFields(parent)
		if fields == nil { // the fields are unknown, or the user has selected some of them by name
			return nil, false
		}
		if t.nestedFields[parent] != nil { // parent is already being rebuilt, and the sources still do not match
			return nil, false
		}
		for _, f := range fields {
			c := t.Columns()[f.column]
			rebuildsAsJSON := !s.encodesValues       // with Options.Whole, the rebuilt column has a binary encoding instead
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

// storesFlattened reports whether t stores the nested column named parent in flattened form, such as "meta.author" and
// "meta.year" for "meta". A list of lists stored as a numeric array also counts. fields lists the columns that hold
// parent's data.
func (t *sourceTable) storesFlattened(parent string, fields []flatField) bool {
	if len(fields) > 1 {
		return true
	}
	c := t.Columns()[fields[0].column]
	isListOfLists := isRagged(c) && len(c.Shape) > 1
	return c.Name != parent || isListOfLists
}

// isPartOfNestedColumn reports whether the named column is merged into a nested column in the output, as "meta.author"
// may be merged into "meta".
func (t *sourceTable) isPartOfNestedColumn(name string) bool {
	if t.adapted == nil { // t.adapted lists the columns after rebuilding, and is nil if none have changed
		return false
	}
	isSubfield := !hasColumn(t.adapted, name) // its parent has replaced it
	isParent := t.nestedFields[name] != nil
	return isSubfield || isParent
}
