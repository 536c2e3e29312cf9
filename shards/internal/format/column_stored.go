package format

import (
	"slices"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// Stored is the type of a Column in the cache and in indexes. The fields mean the same as in Column:
// Unit is the unit of times, stored in nanoseconds, Path is the column's path in a struct, and Fault says why the
// column can't be read.
type Stored struct {
	Name    string        `json:"name"`
	Type    batch.Type    `json:"type"`
	Shape   []int         `json:"shape,omitempty"`
	Kind    ipcfile.Kind  `json:"kind"`
	Classes []string      `json:"classes,omitempty"`
	Unit    time.Duration `json:"unit,omitempty"`
	Index   bool          `json:"index,omitempty"`
	Path    []string      `json:"path,omitempty"`
	Unsure  bool          `json:"unsure,omitempty"`
	Fault   string        `json:"fault,omitempty"`
	Note    string        `json:"note,omitempty"`
	Photo   bool          `json:"photo,omitempty"`

	OneLength bool `json:"one_length,omitempty"`
	LooseUnit bool `json:"loose_unit,omitempty"`

	Encodings traits.Encodings `json:"encodings,omitempty"`
	Keys      []Key            `json:"keys,omitempty"` // only the first column has them
}

// Store returns the types of columns. References get the type of their values.
func Store(columns []Column) (types []Stored) {
	types = slices.Grow(types, len(columns))
	for _, c := range columns {
		if c.Kind == "" {
			c.Type = batch.Float64 // JSON needs one
		} else if c.Refs() {
			c.Type, c.Shape = batch.Uint8, Ragged
		}
		types = append(types, Stored{c.Name, c.Type, c.Shape, c.Kind, c.Classes, c.Unit, c.Index, c.Path, c.Unsure, c.Fault, c.Note, c.Photo, c.OneLength, c.LooseUnit, c.Encodings, nil})
	}
	if len(types) > 0 {
		types[0].Keys = KeysOf(columns)
	}
	return types
}

// Photos returns the columns whose images are those of a class folder.
func Photos(columns []Column) (names []string) {
	for _, c := range columns {
		if c.Photo {
			names = append(names, c.Name)
		}
	}
	return names
}

// OneLength returns the columns whose lists have one length only by chance.
func OneLength(columns []Column) (names []string) {
	for _, c := range columns {
		if c.OneLength && (!c.Ragged() || c.Kind == ipcfile.Value) { // other files may have had other lengths
			names = append(names, c.Name)
		}
	}
	return names
}

// Restore returns columns without rows.
func Restore(types []Stored) (columns []Column) {
	columns = slices.Grow(columns, len(types))
	for _, t := range types {
		c := Column{Kind: t.Kind, Classes: t.Classes, Unit: t.Unit, Index: t.Index, Path: t.Path, Unsure: t.Unsure, Fault: t.Fault, Note: t.Note, Photo: t.Photo, OneLength: t.OneLength, LooseUnit: t.LooseUnit, Encodings: t.Encodings, Keys: types[0].Keys}
		c.Field = batch.Field{Name: t.Name, Type: t.Type, Shape: t.Shape}
		columns = append(columns, c)
	}
	return columns
}
