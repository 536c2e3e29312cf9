package scan

import (
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/shards/internal/decode"
	"github.com/shardfeed/shardfeed/shards/internal/format"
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
func (s *Stream) Learned() *Known {
	h := s.columns
	k := &Known{Shared: s.set.Shared, Types: format.Store(h.types), All: h.all, First: h.first, Stays: s.stays}
	if k.Shared != nil {
		k.Large = k.Shared.CSV.Large
	}
	return k
}

// restoreSchema sets the stream's schema from saved, instead of inferring it from the first rows.
func (s *Stream) restore(k *Known) {
	s.keepJSON(k.Stays)
	h := s.newColumns(k.First)
	h.types = format.Restore(k.Types)
	h.required = make([]bool, len(h.types))
	h.all = k.All
	h.reading.Warn = nil // the original stream has already emitted these warnings
	for i, c := range h.types {
		h.numbers[c.Name] = i
	}
	s.columns = h
}

// convertExactly converts column c to the target type. It returns false if c needs a wider type: a shards.Table would
// widen the earlier rows too, but a stream has already delivered them.
func convertExactly(c, head format.Column) (format.Column, bool) {
	both, err := format.Merge(head, c)
	if err != nil || !decode.SameType(&both, &head) || !slices.Equal(both.Classes, head.Classes) {
		return c, false
	}
	return convert(c, decode.StoredType(head))
}

// widerTypeError returns the error for column c of block b, which needs a wider type than the inferred type want.
func (h *columns) widens(c, head format.Column, b block) error {
	if c.Kind == head.Kind && !slices.Equal(c.Classes, head.Classes) {
		return h.mismatch(c, head, b)
	}
	const text = "shards: %s: column %q has type %v, but was %s in the first rows of %s; " +
		"specify a type that can represent all values in Options.Types (%s), or list only the columns you need in Options.Columns"
	before := "always null"
	if head.Kind != "" {
		before = head.String()
	}
	return fault.Optionf(text, b.path, c.Name, c, before, h.first, h.typeNames())
}
