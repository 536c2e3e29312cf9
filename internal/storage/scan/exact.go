package scan

import (
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/storage/cache/decode"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/retype"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// Known is a serializable form of the schema that a stream inferred from its first rows. It lets another
// process read any of the files without opening the first one.
type Known struct {
	Shared *format.Shared
	Large  map[string]uint16 // copy of Shared.CSV.Large, which is not serialized with Shared
	Types  []format.Stored
	All    []string // names of all columns, including unselected ones
	First  string
	Stays  map[string]bool // columns that are kept as JSON text
}

// SaveSchema returns the stream's schema, for use as Config.SavedSchema in other streams over the same files.
func (s *Stream) SaveSchema() *Known {
	h := s.schema
	k := &Known{Shared: s.set.Shared, Types: format.ToStored(h.types), All: h.allNames, First: h.firstFile, Stays: s.jsonColumns}
	if k.Shared != nil {
		k.Large = k.Shared.CSV.Large
	}
	return k
}

// restoreSchema sets the stream's schema from saved, instead of inferring it from the first rows.
func (s *Stream) restoreSchema(saved *Known) {
	s.keepJSON(saved.Stays)
	h := s.newSchema(saved.First)
	h.types = format.FromStored(saved.Types)
	h.required = make([]bool, len(h.types))
	h.allNames = saved.All
	h.readOptions.Classes = retype.ClassNames(h.types, s.retyper.Categories)
	h.readOptions.Notes = note.Discard // the original stream has already emitted these warnings
	for i, c := range h.types {
		h.indexByName[c.Name] = i
	}
	s.schema = h
}

// convertExactly converts column c to the target type. It returns false if c needs a wider type: a shards.Table would
// widen the earlier rows too, but a stream has already delivered them.
func convertExactly(c, target format.Column) (format.Column, bool) {
	common, err := format.Merge(target, c)
	if err != nil || !decode.SameType(&common, &target) || !slices.Equal(common.Classes, target.Classes) {
		return c, false
	}
	return convert(c, decode.StoredType(target))
}

// widerTypeError returns the error for column c of block b, which needs a wider type than the inferred type want.
func (h *streamSchema) widerTypeError(c, want format.Column, b block) error {
	if c.Kind == want.Kind && !slices.Equal(c.Classes, want.Classes) {
		return h.typeMismatchError(c, want, b)
	}
	const text = "shards: %s: column %q has type %v, but was %s in the first rows of %s; " +
		"specify a type that can represent all values in Options.Types (%s), or list only the columns you need in Options.Columns"
	before := "always null"
	if want.Kind != "" {
		before = want.String()
	}
	return fault.Optionf(text, b.path, c.Name, c, before, h.firstFile, h.typeNames())
}
