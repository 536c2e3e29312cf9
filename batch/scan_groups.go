package batch

import (
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/rows/traits"
)

// This file builds the scanners for nested data, which is stored in flat columns with dotted names such as
// "author.name" and "author.age". A group consists of all columns with a common prefix, such as "author.".

// newNestedScanner returns a scanner that assembles the field fi from all columns whose names start with prefix, such
// as "author.". The field may be a struct, a list of structs, a map, an empty interface or a json.Unmarshaler.
func (rs *rowScanner) newNestedScanner(fi fieldInfo, prefix string) (*scanner, error) {
	t := indirect(fi.typ)
	format := rs.nestedFormat(prefix)
	switch {
	case chooseDecodeStrategy(t, format) == byUnmarshalJSON: // t has that method, and the file format calls for it
		return rs.newJSONObjectScanner(fi, prefix)
	case t.Kind() == reflect.Map && canDecodeFieldByField(t, format):
		return rs.newMapScanner(fi, t, prefix)
	case t == reflect.TypeFor[any]():
		return rs.newMapScanner(fi, reflect.TypeFor[map[string]any](), prefix)
	}

	// Any other field must be a struct, or a list of structs, that can be filled in field by field.
	item, _ := innermostElemForFormat(t, format) // for example, T for both T and []T
	isStruct := item.Kind() == reflect.Struct
	if isStruct && unmarshalersOf(item).json && format == traits.Unknown {
		return nil, fmt.Errorf("batch: field %s: cannot scan into type %v: its UnmarshalJSON method applies only to JSON data, "+
			"and the shards do not record their original file format; "+
			"regenerate the shards, or use a struct without UnmarshalJSON", fi.path, fi.typ)
	}
	if !isStruct || !canDecodeFieldByField(item, format) {
		return nil, fmt.Errorf("batch: cannot scan the nested columns %q into field %s of type %v; "+
			"use a struct with one field per column", prefix+"*", fi.path, fi.typ)
	}
	if len(fi.subfields) == 0 {
		// The fields of a struct inside a map, a nested list or a recursive type are only listed on demand.
		if err := fi.addFields(item, structScope{prefix: prefix}); err != nil {
			return nil, err
		}
	}
	return rs.newStructScanner(fi, prefix)
}

// canDecodeFieldByField reports whether the struct or map type t can be populated one field or key at a time. This is
// false for types with a custom encoding, such as time.Time, unless the file format ignores their unmarshal methods.
func canDecodeFieldByField(t reflect.Type, format traits.Format) bool {
	return !hasCustomEncoding(t) || chooseDecodeStrategy(t, format) == byIgnoringMethods
}

// nestedFormat returns the file format of the first column whose name starts with prefix. The other columns with that
// prefix are assumed to have the same format.
func (rs *rowScanner) nestedFormat(prefix string) traits.Format {
	first := slices.IndexFunc(rs.fields, func(column Field) bool { return strings.HasPrefix(column.Name, prefix) })
	return rs.columnFormat(rs.fields[first].Name)
}

// A mapEntry describes one key of a map or JSON object that has been flattened into columns.
type mapEntry struct {
	key      string
	isNested bool // whether the value is itself an object, stored in columns named "key.*"
}

// newMapScanner returns a scanner that decodes the columns whose names start with prefix into the map field fi. The
// column names supply the keys: with the prefix "scores.", the column "scores.math" has the key "math". For a map of
// structs, the columns "users.ann.age" and "users.ann.city" form a single entry with the key "ann".
func (rs *rowScanner) newMapScanner(fi fieldInfo, mapType reflect.Type, prefix string) (*scanner, error) {
	s := &scanner{fieldInfo: fi, rowScanner: rs, mapType: mapType}
	item, _ := innermostElem(mapType.Elem()) // the map's value type without pointers and lists: T for map[string][]*T
	// One entry may span a group of columns if the map's values can have fields or keys themselves. That includes
	// maps and interfaces, which canBeNil matches.
	mayNest := isPlainStruct(item) || canBeNil(item) || chooseDecodeStrategy(item, rs.format) == byUnmarshalJSON
	entryOf := func(path string) mapEntry {
		if mayNest && strings.Contains(path, ".") {
			return mapEntry{key: leadingMapKey(path, item), isNested: true}
		}
		return mapEntry{key: path}
	}
	for _, e := range rs.mapEntries(prefix, entryOf) {
		// omitEmpty lets the entry be null, since not every row has every key.
		value := fieldInfo{typ: mapType.Elem(), path: fi.path + "[" + e.key + "]", column: prefix + e.key, omitEmpty: true}
		var child *scanner
		var err error
		if e.isNested {
			child, err = rs.newNestedScanner(value, value.column+".")
		} else {
			child, err = rs.newLeafScanner(value, value.column)
		}
		if err != nil {
			return nil, err
		}
		child.key = e.key
		s.children = append(s.children, child)
	}
	return s, nil
}

// mapEntries returns the distinct keys of a map that is stored in the columns whose names start with prefix. It calls
// parseName on each of those names, with the prefix removed, to extract the key.
func (rs *rowScanner) mapEntries(prefix string, parseName func(path string) mapEntry) (entries []mapEntry) {
	seen := map[mapEntry]bool{}
	for _, column := range rs.fields {
		path, ok := strings.CutPrefix(column.Name, prefix)
		if !ok {
			continue
		}
		if e := parseName(path); !seen[e] {
			seen[e] = true
			entries = append(entries, e)
		}
	}
	return entries
}

// leadingMapKey returns the map key at the start of a dotted path. elemType is the type of the map's values.
//
// Keys may contain dots. If elemType is a struct, the key ends before the first part that names a field:
// with a field Hits, the key in "example.com.hits" is "example.com". Otherwise it ends at the first dot.
func leadingMapKey(path string, elemType reflect.Type) string {
	parts := strings.Split(path, ".")
	fields, err := jsonStructInfo(elemType)
	if err != nil {
		return parts[0] // elemType is not a struct with usable fields
	}
	for i := 1; i < len(parts); i++ {
		if _, match := fields.lookupJSONField(parts[i]); match != noMatch {
			return strings.Join(parts[:i], ".")
		}
	}
	return parts[0]
}

// newJSONObjectScanner returns a scanner that rebuilds a JSON object from the columns whose names start with prefix,
// and passes it to the UnmarshalJSON method of the field fi. For example, with the prefix "a.", the columns "a.x" and
// "a.y.z" become {"x": ..., "y": {"z": ...}}.
func (rs *rowScanner) newJSONObjectScanner(fi fieldInfo, prefix string) (*scanner, error) {
	// children must not be nil, which would mark s as a leaf (the scanner of a single column).
	s := &scanner{fieldInfo: fi, rowScanner: rs, format: traits.JSON, isObject: true, children: []*scanner{}}
	entryOf := func(path string) mapEntry {
		key, _, isGroup := strings.Cut(path, ".")
		return mapEntry{key: key, isNested: isGroup}
	}
	for _, e := range rs.mapEntries(prefix, entryOf) {
		value := fieldInfo{typ: reflect.TypeFor[any](), path: fi.path, column: prefix + e.key}
		var child *scanner
		var err error
		if e.isNested {
			child, err = rs.newJSONObjectScanner(value, value.column+".")
		} else {
			child, err = rs.newLeafScanner(value, value.column)
		}
		if err != nil {
			return nil, err
		}
		child.key = string(appendQuoted(nil, e.key)) // quoted, as it appears in the JSON text
		s.children = append(s.children, child)
	}
	return s, nil
}
