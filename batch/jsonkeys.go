package batch

import (
	"cmp"
	"slices"
	"strings"
)

// This file matches the keys of a JSON object to the fields of a struct. A tree describes the struct, and
// a member describes one of its fields (see tree.go).

// A keyField is a struct field that is decoded from one key of a JSON object.
type keyField struct {
	member
	key      string // the key that encoding/json uses for the field
	indices  []int  // index path from the outermost struct, as for reflect.Value.FieldByIndex
	optional bool   // whether the key may be missing
}

// keyFields returns the fields of struct m, with embedded structs flattened. indices is m's own index path.
func (m *member) keyFields(indices []int) (fields []keyField) {
	for _, f := range m.members {
		path := append(slices.Clip(indices), f.index)
		// The libraries that write Parquet and CSV omit a field that is tagged "-", so the data may lack its key.
		skippedByWriter := f.tag.Get("parquet") == "-" || f.tag.Get("csv") == "-"
		isOptional := f.omitsEmpty || canBeNil(f.typ) || skippedByWriter
		if !f.isFlattened() {
			fields = append(fields, keyField{member: f, key: f.jsonKey(), indices: path, optional: isOptional})
			continue
		}
		// f is an embedded struct. If it is optional, so are all its fields.
		for _, inner := range f.keyFields(path) {
			inner.optional = inner.optional || isOptional
			fields = append(fields, inner)
		}
	}
	return fields
}

// jsonKey returns the name that encoding/json gives the field.
func (m *member) jsonKey() string { return cmp.Or(tagName(m.tag, "json"), m.name) }

// keyMatch ranks how well a JSON key matches a field. Higher is better.
type keyMatch byte

const (
	noMatch     keyMatch = iota
	parquetName          // the name that parquet-go gives the field
	otherCase            // the field's JSON key, ignoring case
	sameKey              // exactly the field's JSON key
)

// fieldFor returns the index of the field in t.keys that best matches key, and how well it matches.
func (t *tree) fieldFor(key string) (index int, best keyMatch) {
	for i := range t.keys {
		if t.keys[i].key == key {
			return i, sameKey
		}
	}
	for i := range t.keys {
		switch f := &t.keys[i]; {
		case strings.EqualFold(f.key, key):
			return i, otherCase
		case key == cmp.Or(tagName(f.tag, "parquet"), f.name):
			index, best = i, parquetName // keep looking, since a later field may match better
		}
	}
	return index, best
}
