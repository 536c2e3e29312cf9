package batch

import (
	"cmp"
	"slices"
	"strings"
)

// This file matches the keys of a JSON object to the fields of a struct.

// A jsonField describes a struct field that is decoded from one key of a JSON object.
type jsonField struct {
	fieldInfo
	key      string // the key that encoding/json uses for the field
	indices  []int  // index path from the outermost struct, as for reflect.Value.FieldByIndex
	optional bool   // whether the key may be missing
}

// flattenJSONFields returns the fields of the struct described by fi, including those promoted from embedded structs.
// indexPrefix is prepended to each field's index path (see reflect.Value.FieldByIndex).
func (fi *fieldInfo) flattenJSONFields(indexPrefix []int) (fields []jsonField) {
	for _, f := range fi.subfields {
		path := append(slices.Clip(indexPrefix), f.index)
		// The libraries that write Parquet and CSV omit a field that is tagged "-", so the data may lack its key.
		skippedByWriter := f.tag.Get("parquet") == "-" || f.tag.Get("csv") == "-"
		isOptional := f.omitEmpty || canBeNil(f.typ) || skippedByWriter
		if !f.isRootOrEmbedded() {
			fields = append(fields, jsonField{fieldInfo: f, key: f.jsonKey(), indices: path, optional: isOptional})
			continue
		}
		// f is an embedded struct. If it is optional, so are all its fields.
		for _, inner := range f.flattenJSONFields(path) {
			inner.optional = inner.optional || isOptional
			fields = append(fields, inner)
		}
	}
	return fields
}

// jsonKey returns the field's key in a JSON object: the name in its json tag, or else its Go name.
func (fi *fieldInfo) jsonKey() string { return cmp.Or(tagName(fi.tag, "json"), fi.name) }

// matchQuality ranks how well a JSON key matches a field. Higher is better.
type matchQuality byte

const (
	noMatch              matchQuality = iota
	parquetNameMatch                  // the name that parquet-go gives the field
	caseInsensitiveMatch              // the field's JSON key, ignoring case
	exactMatch                        // exactly the field's JSON key
)

// lookupJSONField finds the struct field that best matches a JSON object key. It returns the field's index in
// t.jsonFields and the quality of the match, which is noMatch if no field matches.
func (t *structInfo) lookupJSONField(key string) (index int, quality matchQuality) {
	for i := range t.jsonFields {
		if t.jsonFields[i].key == key {
			return i, exactMatch
		}
	}
	for i := range t.jsonFields {
		switch f := &t.jsonFields[i]; {
		case strings.EqualFold(f.key, key):
			return i, caseInsensitiveMatch
		case key == cmp.Or(tagName(f.tag, "parquet"), f.name):
			index, quality = i, parquetNameMatch // keep looking, since a later field may match better
		}
	}
	return index, quality
}
