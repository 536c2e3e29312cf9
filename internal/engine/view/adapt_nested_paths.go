package view

import (
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/value"
)

// This file finds the flat columns that a nested column was flattened into, and the path of each within it. For
// example, the flat column meta.author has the path [meta, author], and meta is its top-level column, or parent.

// flattenedFields returns the columns that store the fields of the nested column parent, or just parent itself if it is
// not flattened. It returns nil if parent cannot be rebuilt, for example because a field's path is unknown.
func (t *sourceTable) flattenedFields(parent string) (fields []flatField) {
	isSubfield := func(name string) bool { return strings.HasPrefix(name, parent+".") }
	if slices.ContainsFunc(t.opts.Columns, isSubfield) { // the user asked for a field as a column of its own
		return nil
	}
	schemaPaths := t.Paths()
	var dataPaths map[string][]string // the paths found in the first rows, which are read only if necessary
	for i, c := range t.Columns() {
		schemaPath := schemaPaths[c.Name]
		switch {
		case c.Name == parent:
			fields = append(fields, flatField{column: i})
		case schemaPath != nil && schemaPath[0] == parent:
			fields = append(fields, flatField{column: i, path: schemaPath[1:]})
		case isSubfield(c.Name):
			// The schema has no path. Splitting the name would not work, because a JSON key may contain dots.
			if dataPaths == nil {
				dataPaths = t.readKeyPaths(parent)
			}
			dataPath := lookUpPath(dataPaths, c.Name)
			if dataPath == nil { // one unknown path is enough to prevent rebuilding parent
				return nil
			}
			fields = append(fields, flatField{column: i, path: dataPath[1:]})
		}
	}
	return fields
}

// readKeyPaths scans the first rows of a JSON column and maps each dotted field name, such as "a.b", to its sequence of
// object keys. The map is empty if the column cannot be read.
func (t *sourceTable) readKeyPaths(column string) map[string][]string {
	paths := map[string][]string{}
	if t.openStream == nil { // the table has no files
		return paths
	}
	opts, subject := t.rawValueOptions(column), fmt.Sprintf("the fields of column %q in %s", column, t.name)
	files, err := t.openStream(t.path, opts)
	if err != nil {
		fault.WarnIfUnchecked(t.opts.Warn, subject, err)
		return paths
	}
	defer files.Close()
	head := files.Head()
	if !hasColumn(head.Columns(), column) {
		return paths
	}
	rows := rowRange(0, head.Len())
	b, err := head.Read(opts.Context, batch.Step{Samples: rows})
	if err != nil {
		fault.WarnIfUnchecked(t.opts.Warn, subject, err)
		return paths
	}
	defer b.Release()
	paths[column] = []string{column}
	objects := b.Column(column)
	for _, row := range rows {
		value.Keys(objects.Row(row).Data, []string{column}, func(path []string) {
			paths[strings.Join(path, ".")] = slices.Clone(path)
		})
	}
	return paths
}

// rawValueOptions returns a copy of the table's options that reads only the named column, with flattening, type
// conversion and callbacks turned off.
func (t *sourceTable) rawValueOptions(column string) storage.Options {
	opts := t.opts
	opts.Columns = []string{column}
	opts.Whole = true // don't flatten nested values
	opts.Nulls = true // allow nulls

	// Turn off the options that convert, allocate or verify the values.
	opts.Matrices = nil
	opts.Fill, opts.FillText = nil, nil
	opts.Types, opts.Categories = nil, nil
	opts.Pad, opts.Alloc = nil, nil
	opts.MaxLength = 0
	opts.Checksums = false

	// Turn off the callbacks.
	opts.Unread, opts.Skipped = nil, nil
	opts.Warn = func(string) {}
	return opts
}

// lookUpPath returns the sequence of JSON keys for a dotted column name such as "a.b", or nil if it is unknown. paths
// maps the dotted names seen so far to their keys.
func lookUpPath(paths map[string][]string, column string) []string {
	path := paths[column]
	if path == nil { // the key was not in the first rows, but its parent object may have been
		dot := strings.LastIndex(column, ".")
		parent, key := column[:dot], column[dot+1:]
		if paths[parent] != nil {
			path = append(slices.Clone(paths[parent]), key)
		}
	}
	if slices.Contains(path, "") { // paths use "" to mark a list, so they cannot express an empty JSON key
		return nil
	}
	return path
}
