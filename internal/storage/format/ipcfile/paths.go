package ipcfile

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/apache/arrow/go/v15/arrow"

	"github.com/shardfeed/shardfeed/internal/encoding/stablejson"
)

// pathsKey is the schema metadata key under which shardfeed stores the Paths of flattened struct fields.
const pathsKey = "shardfeed:paths"

// Paths maps the name of each flattened struct field to its path. A path lists the names from the top-level column
// down to the field, with "" for each list in between.
type Paths map[string][]string

// Paths returns the paths of the file's columns. The caller must not change them.
func (f *File) Paths() Paths { return f.paths }

// readPaths sets f.paths, the original paths of flattened struct fields, from the schema metadata. It ignores
// malformed entries.
func (f *File) readPaths(schema table) {
	var stored Paths
	_ = json.Unmarshal(metadataValue(schema, slotSchemaMetadata, pathsKey), &stored)
	f.paths = Paths{}
	for name, path := range stored {
		f.paths.Add(name, path)
	}
}

// Add records the path of column, without any trailing list levels. It ignores a path that does not lead to a struct
// field whose dotted name is column.
func (p Paths) Add(column string, path []string) {
	for len(path) > 0 && path[len(path)-1] == "" {
		path = path[:len(path)-1]
	}
	if len(path) < 2 || len(path) > maxDepth || path[0] == "" {
		return
	}
	if strings.Join(slices.DeleteFunc(slices.Clone(path), func(name string) bool { return name == "" }), ".") == column {
		p[column] = path
	}
}

// Fields returns the names of the struct fields nested in the top-level column top, in schema order.
func (f *File) Fields(top string) (columns []string) {
	for _, c := range f.fields {
		if path := f.paths[c.name]; path != nil && path[0] == top && !c.isHidden {
			columns = append(columns, c.name)
		}
	}
	return columns
}

// withPaths returns the schema metadata m extended with the paths of flattened struct fields, if there are any.
func withPaths(m arrow.Metadata, paths Paths) arrow.Metadata {
	if len(paths) == 0 {
		return m
	}
	text, _ := stablejson.Marshal(paths) // marshaling strings cannot fail
	return arrow.NewMetadata(append(m.Keys(), pathsKey), append(m.Values(), string(text)))
}
