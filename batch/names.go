package batch

import (
	"cmp"
	"iter"
	"reflect"
	"slices"
	"strconv"
	"strings"
)

// This file interprets struct tags: it decides which column name or JSON key belongs to a member,
// that is, to a field of the user's struct (see members.go).

// tags lists the struct tags that can name a column, in order of precedence.
var tags = []string{"json", "parquet", "csv"}

// tagName returns the name part of the given tag, or "".
func tagName(all reflect.StructTag, tag string) string {
	name, _, _ := strings.Cut(all.Get(tag), ",")
	return name
}

// hasOption reports whether the given tag has an option after its name, as in `json:"id,omitempty"`.
func hasOption(all reflect.StructTag, tag, option string) bool {
	return strings.Contains(all.Get(tag)+",", ","+option+",")
}

// readTagOptions sets the member's options from its struct tags.
func (m *member) readTagOptions() {
	for _, tag := range tags {
		m.omitsEmpty = m.omitsEmpty || hasOption(m.tag, tag, "omitempty") || hasOption(m.tag, tag, "omitzero")
	}
	kind := indirect(m.typ).Kind()
	isScalar := numberTypes[kind] != 0 || kind == reflect.String // a number, a bool or a string
	m.isQuoted = isScalar && hasOption(m.tag, "json", "string")
	m.isJSONInParquet = hasOption(m.tag, "parquet", "json")

	// parquet-go writes decimals as "name,decimal(scale:precision)", in any one of these tags.
	parquetTags := m.tag.Get("parquet") + m.tag.Get("parquet-element") + m.tag.Get("parquet-value")
	_, rest, _ := strings.Cut(parquetTags, ",decimal(")
	scale, _, _ := strings.Cut(rest, ":")
	m.scale, _ = strconv.Atoi(scale)
}

// names yields the candidate names for the member's column, best first, and whether each is
// case-sensitive. formatTag is the struct tag of the file's format, whose name takes precedence.
//
// For example, in a Parquet file, the field UserID `json:"user"` has the candidates "user", in any case,
// and then exactly "UserID".
func (m *member) names(formatTag string) iter.Seq2[string, bool] {
	return func(yield func(string, bool) bool) {
		const ignoreCase, exactCase = false, true
		isTagged := false
		// formatTag comes up twice, which only repeats a candidate.
		for _, tag := range [...]string{formatTag, tags[0], tags[1], tags[2]} {
			if name := tagName(m.tag, tag); name != "" {
				isTagged = true
				if !yield(name, ignoreCase) {
					return
				}
			}
		}
		switch {
		case !isTagged:
			yield(m.name, ignoreCase)
		case tagName(m.tag, formatTag) == "":
			// The field only has tags for other formats, so the library that wrote the file used the Go name.
			yield(m.name, exactCase)
		}
	}
}

// jsonKey returns the name that encoding/json gives the field.
func (m *member) jsonKey() string { return cmp.Or(tagName(m.tag, "json"), m.name) }

// acceptsNull reports whether the member can be left at its zero value when all its columns are null.
func (m *member) acceptsNull() bool {
	if m.omitsEmpty || canBeNil(m.typ) {
		return true
	}
	if m.typ.Kind() == reflect.Struct && isSQLScanner(m.typ) {
		return true
	}
	// Any other struct accepts null if all its fields do.
	requiresValue := func(field member) bool { return !field.acceptsNull() }
	return len(m.members) > 0 && !slices.ContainsFunc(m.members, requiresValue)
}

// A keyField is a struct field that is decoded from one key of a JSON object.
type keyField struct {
	member
	key      string // the key that encoding/json uses for the field
	indices  []int  // index path from the outermost struct, as for reflect.Value.FieldByIndex
	optional bool   // whether the key may be missing
}

// keyFields returns the fields of struct m, with embedded structs flattened. indices is m's own
// index path. If optional is true, all the fields are optional.
func (m *member) keyFields(indices []int, optional bool) (fields []keyField) {
	for _, f := range m.members {
		at := append(slices.Clip(indices), f.index)
		skippedByWriter := f.tag.Get("parquet") == "-" || f.tag.Get("csv") == "-"
		nullable := f.omitsEmpty || canBeNil(f.typ)
		isOptional := optional || nullable || skippedByWriter
		if f.isFlattened() { // an embedded struct
			fields = append(fields, f.keyFields(at, isOptional)...)
		} else {
			fields = append(fields, keyField{f, f.jsonKey(), at, isOptional})
		}
	}
	return fields
}

// keyMatch ranks how well a JSON key matches a field. Higher is better.
type keyMatch byte

const (
	noMatch     keyMatch = iota
	parquetName          // the name that parquet-go gives the field
	otherCase            // the field's JSON key, ignoring case
	sameKey              // exactly the field's JSON key
)

// fieldFor returns the index of the field that best matches key. m.keys holds the struct's keyFields.
func (m *tree) fieldFor(key string) (index int, best keyMatch) {
	for i := range m.keys {
		if m.keys[i].key == key {
			return i, sameKey
		}
	}
	for i := range m.keys {
		switch f := &m.keys[i]; {
		case strings.EqualFold(f.key, key):
			return i, otherCase
		case key == cmp.Or(tagName(f.tag, "parquet"), f.name):
			index, best = i, parquetName
		}
	}
	return index, best
}
