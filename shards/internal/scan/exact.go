package scan

import (
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/shards/internal/decode"
	"github.com/shardfeed/shardfeed/shards/internal/format"
)

// Known is what a stream has learned from its head. With it, another process can read any of the
// files without opening the first one.
type Known struct {
	Shared *format.Shared
	Large  map[string]uint16 // of Shared.CSV, whose JSON leaves it out
	Types  []format.Stored
	All    []string // see columns
	First  string
	Stays  map[string]bool // see Stream.keepJSON
}

// Learned returns the Config.Known for other streams of these files.
func (s *Stream) Learned() *Known {
	h := s.columns
	k := &Known{Shared: s.set.Shared, Types: format.Store(h.types), All: h.all, First: h.first, Stays: s.stays}
	if k.Shared != nil {
		k.Large = k.Shared.CSV.Large
	}
	return k
}

// restore sets the columns from a Known, instead of readHead.
func (s *Stream) restore(k *Known) {
	s.keepJSON(k.Stays)
	h := s.newColumns(k.First)
	h.types = format.Restore(k.Types)
	h.required = make([]bool, len(h.types))
	h.all = k.All
	h.reading.Warn = nil // the head has had the warnings
	for i, c := range h.types {
		h.numbers[c.Name] = i
	}
	s.columns = h
}

// convertExactly converts a column to the type of the head. It reports false if the column needs a
// wider type. A table would then widen its earlier rows, which a stream has already delivered.
func convertExactly(c, head format.Column) (format.Column, bool) {
	both, err := format.Merge(head, c)
	if err != nil || !decode.SameType(&both, &head) || !slices.Equal(both.Classes, head.Classes) {
		return c, false
	}
	return convert(c, decode.StoredType(head))
}

// widens returns the error for a column that convertExactly has refused.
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
