package ipcfile

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/apache/arrow/go/v15/arrow"
)

// pathsKey has Paths in the metadata of our schemas, whose columns are flat.
const pathsKey = "shardfeed:paths"

// Paths maps each column that is a field of a struct to its path. A path has the names from the
// top-level column down to the field, and "" for each list between them.
type Paths map[string][]string

// Paths returns the paths of the file's columns. The caller must not change them.
func (f *File) Paths() Paths { return f.paths }

// readPaths reads the paths that withPaths has stored, and drops malformed ones.
func (f *File) readPaths(schema table) {
	var stored Paths
	_ = json.Unmarshal(valueOf(schema, schemaMeta, pathsKey), &stored)
	f.paths = Paths{}
	for name, path := range stored {
		f.paths.Add(name, path)
	}
}

// Add adds the path of a column, without the lists at its end, if it leads to a field of that name.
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

// Fields returns the columns that are fields of a top-level column, in order.
func (f *File) Fields(top string) (columns []string) {
	for _, c := range f.fields {
		if path := f.paths[c.name]; path != nil && path[0] == top && !c.extra {
			columns = append(columns, c.name)
		}
	}
	return columns
}

// withPaths adds paths to the metadata of a schema.
func withPaths(m arrow.Metadata, paths Paths) arrow.Metadata {
	if len(paths) == 0 {
		return m
	}
	text, _ := json.Marshal(paths) // strings can't fail
	return arrow.NewMetadata(append(m.Keys(), pathsKey), append(m.Values(), string(text)))
}
