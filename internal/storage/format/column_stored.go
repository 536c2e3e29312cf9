package format

import (
	"slices"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
)

// Stored is the serialized form of a Column's type, as saved in the cache and in indexes. Its fields correspond to
// those of Column: Unit is the time unit in nanoseconds, Path is the field path within a struct, Unsure is
// set for a provisional type, and Fault explains why the column cannot be read.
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
	Blank     bool `json:"blank,omitempty"`

	Encodings traits.Encodings `json:"encodings,omitempty"`
	Keys      []Key            `json:"keys,omitempty"` // the table's JSON keys; set only in the first column
}

// ToStored returns the types of columns in serializable form. A column of references (see [Ref]) gets the type of the
// bytes that it refers to.
func ToStored(columns []Column) (types []Stored) {
	types = slices.Grow(types, len(columns))
	for _, c := range columns {
		if c.Kind == "" {
			c.Type = batch.Float64 // only a valid type can be marshaled
		} else if c.Refs() {
			c.Type, c.Shape = batch.Uint8, Ragged
		}
		types = append(types, Stored{
			Name:      c.Name,
			Type:      c.Type,
			Shape:     c.Shape,
			Kind:      c.Kind,
			Classes:   c.Classes,
			Unit:      c.Unit,
			Index:     c.Index,
			Path:      c.Path,
			Unsure:    c.Unsure,
			Fault:     c.Fault,
			Note:      c.Note,
			Photo:     c.Photo,
			OneLength: c.OneLength,
			LooseUnit: c.LooseUnit,
			Blank:     c.Blank,
			Encodings: c.Encodings,
			Keys:      nil,
		})
	}
	if len(types) > 0 {
		types[0].Keys = KeysOf(columns)
	}
	return types
}

// FolderImageColumns returns the names of the columns whose images come from class directories, as in ImageFolder.
func FolderImageColumns(columns []Column) (names []string) {
	for _, c := range columns {
		if c.Photo {
			names = append(names, c.Name)
		}
	}
	return names
}

// EqualLengthColumns returns the names of the columns that hold variable-length lists that happen to be equally long.
func EqualLengthColumns(columns []Column) (names []string) {
	for _, c := range columns {
		if c.OneLength && (!c.Ragged() || c.Kind == ipcfile.Value) { // merging with other files may have made the column ragged
			names = append(names, c.Name)
		}
	}
	return names
}

// FromStored is the inverse of ToStored. It returns an empty column for each stored type.
func FromStored(types []Stored) (columns []Column) {
	columns = slices.Grow(columns, len(types))
	for _, t := range types {
		c := Column{
			Kind:      t.Kind,
			Classes:   t.Classes,
			Unit:      t.Unit,
			Index:     t.Index,
			Path:      t.Path,
			Unsure:    t.Unsure,
			Fault:     t.Fault,
			Note:      t.Note,
			Photo:     t.Photo,
			OneLength: t.OneLength,
			LooseUnit: t.LooseUnit,
			Blank:     t.Blank,
			Encodings: t.Encodings,
			Keys:      types[0].Keys,
		}
		c.Field = batch.Field{Name: t.Name, Type: t.Type, Shape: t.Shape}
		columns = append(columns, c)
	}
	return columns
}
