package batch

import (
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/rows/traits"
)

// This file builds the scanners (see scanner.go) for groups of columns. Nested data is stored in flat columns with
// dotted names, such as "author.name" and "author.age". A group is all columns with a prefix such as "author.".
// A member describes a field of the user's struct.

// groupScanner returns a scanner that assembles field m from all columns that start with prefix.
// The field is usually a struct or a list of structs. It may also be a map, an any, or a type with UnmarshalJSON.
func (f *finder) groupScanner(m member, prefix string) (*scanner, error) {
	t := indirect(m.typ)
	format := f.formatOfGroup(prefix)
	switch {
	case decodingOf(t, format) == byUnmarshalJSON: // t has that method, and the file format calls for it
		return f.objectScanner(m, prefix)
	case t.Kind() == reflect.Map && isFilledDirectly(t, format):
		return f.mapScanner(m, t, prefix)
	case t == reflect.TypeFor[any]():
		return f.mapScanner(m, reflect.TypeFor[map[string]any](), prefix)
	}

	// Any other field must be a struct, or a list of structs, that can be filled in field by field.
	item, _ := innermostStoredItem(t, format) // for example, T for both T and []T
	isStruct := item.Kind() == reflect.Struct
	if isStruct && methodsOf(item).json && format == traits.Unknown {
		return nil, fmt.Errorf("batch: field %s: cannot scan into type %v: its UnmarshalJSON method applies only to JSON data, "+
			"and the shards do not record their original file format; "+
			"regenerate the shards, or use a struct without UnmarshalJSON", m.path, m.typ)
	}
	if !isStruct || !isFilledDirectly(item, format) {
		return nil, fmt.Errorf("batch: cannot scan the nested columns %q into field %s of type %v; "+
			"use a struct with one field per column", prefix+"*", m.path, m.typ)
	}
	if len(m.members) == 0 {
		// The fields of a struct inside a map, a nested list or a recursive type are only listed on demand.
		if err := m.addFields(item, scope{prefix: prefix}); err != nil {
			return nil, err
		}
	}
	return f.structScanner(m, prefix)
}

// isFilledDirectly reports whether Scan may set the fields or keys of type t one by one. It may not if t is normally
// stored as text or JSON, like time.Time, unless the file format ignores t's Unmarshal methods.
func isFilledDirectly(t reflect.Type, format traits.Format) bool {
	return !hasOwnEncoding(t) || decodingOf(t, format) == byIgnoringMethods
}

// formatOfGroup returns the file format of a group's first column, which stands for the whole group.
func (f *finder) formatOfGroup(prefix string) traits.Format {
	first := slices.IndexFunc(f.fields, func(column Field) bool { return strings.HasPrefix(column.Name, prefix) })
	return f.formatOf(f.fields[first].Name)
}

// An entry is one key of a map or a JSON object. Its value is stored in one column, or in a group of columns.
type entry struct {
	key     string
	isGroup bool
}

// mapScanner returns the scanner for a map of type t. The keys are taken from the column names:
// with the prefix "scores.", the column "scores.math" becomes the entry "math". With the prefix "users.",
// the columns "users.ann.age" and "users.ann.city" become the single entry "ann", if the values are structs.
func (f *finder) mapScanner(m member, t reflect.Type, prefix string) (*scanner, error) {
	s := &scanner{member: m, finder: f, mapType: t}
	item, _ := innermostItem(t.Elem()) // the map's value type without pointers and lists: T for map[string][]*T
	// One entry may span a group of columns if the map's values can have fields or keys themselves. That includes
	// maps and interfaces, which canBeNil matches.
	mayNest := isPlainStruct(item) || canBeNil(item) || decodingOf(item, f.format) == byUnmarshalJSON
	entryOf := func(path string) entry {
		if mayNest && strings.Contains(path, ".") {
			return entry{key: outerKey(path, item), isGroup: true}
		}
		return entry{key: path}
	}
	for _, e := range f.entries(prefix, entryOf) {
		// omitsEmpty lets the entry be null, since not every row has every key.
		value := member{typ: t.Elem(), path: m.path + "[" + e.key + "]", column: prefix + e.key, omitsEmpty: true}
		var child *scanner
		var err error
		if e.isGroup {
			child, err = f.groupScanner(value, value.column+".")
		} else {
			child, err = f.leafScanner(value, value.column)
		}
		if err != nil {
			return nil, err
		}
		child.key = e.key
		s.fields = append(s.fields, child)
	}
	return s, nil
}

// entries returns the distinct entries that the columns with a prefix belong to. entryOf receives each column's
// name without the prefix.
func (f *finder) entries(prefix string, entryOf func(path string) entry) (all []entry) {
	seen := map[entry]bool{}
	for _, column := range f.fields {
		path, ok := strings.CutPrefix(column.Name, prefix)
		if !ok {
			continue
		}
		if e := entryOf(path); !seen[e] {
			seen[e] = true
			all = append(all, e)
		}
	}
	return all
}

// outerKey returns the map key at the start of a dotted path. value is the type of the map's values.
//
// Keys may contain dots. If value is a struct, the key ends before the first part that names a field:
// with a field Hits, the key in "example.com.hits" is "example.com". Otherwise it ends at the first dot.
func outerKey(path string, value reflect.Type) string {
	parts := strings.Split(path, ".")
	fields, err := objectTreeOf(value)
	if err != nil {
		return parts[0] // value is not a struct with usable fields
	}
	for i := 1; i < len(parts); i++ {
		if _, match := fields.fieldFor(parts[i]); match != noMatch {
			return strings.Join(parts[:i], ".")
		}
	}
	return parts[0]
}

// objectScanner returns a scanner that rebuilds a JSON object for m's UnmarshalJSON from the columns that start with prefix.
// For example, with the prefix "a.", the columns "a.x" and "a.y.z" become {"x": ..., "y": {"z": ...}}.
func (f *finder) objectScanner(m member, prefix string) (*scanner, error) {
	// fields must not be nil, which would mark s as a leaf (the scanner of a single column).
	s := &scanner{member: m, finder: f, format: traits.JSON, isObject: true, fields: []*scanner{}}
	entryOf := func(path string) entry {
		key, _, isGroup := strings.Cut(path, ".")
		return entry{key: key, isGroup: isGroup}
	}
	for _, e := range f.entries(prefix, entryOf) {
		value := member{typ: reflect.TypeFor[any](), path: m.path, column: prefix + e.key}
		var child *scanner
		var err error
		if e.isGroup {
			child, err = f.objectScanner(value, value.column+".")
		} else {
			child, err = f.leafScanner(value, value.column)
		}
		if err != nil {
			return nil, err
		}
		child.key = string(appendQuoted(nil, e.key)) // quoted, as it appears in the JSON text
		s.fields = append(s.fields, child)
	}
	return s, nil
}
