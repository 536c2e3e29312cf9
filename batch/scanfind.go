package batch

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/rows/traits"
)

// A finder matches the fields of a struct type to the columns of a batch, and builds the scanners that
// decode them for Scan. The struct type is described by a tree with one member per field (see members.go).
//
// Nested data is stored in flat columns with dotted names, such as "author.name" and "author.age".
// A field therefore matches either a single column or a group: all columns with a prefix such as "author.".
//
// Matching takes longer than scanning a few rows, so finders are reused for later batches.
type finder struct {
	batch  *Batch        // the batch being scanned
	tree   *tree         // describes the row struct
	format traits.Format // the file format to assume for a column that comes from files of several formats

	// The schema that the scanners were built for.
	kinds  map[string]string
	traits traits.Traits
	fields []Field

	root   *scanner            // the scanner for a whole row
	leaves []*scanner          // the scanners that read a single column
	names  map[string][]string // all column names and group prefixes, keyed by their lowercase form
}

// finderFor returns a finder whose scanners can decode b, reusing an earlier one if possible.
func (t *tree) finderFor(b *Batch, format traits.Format) (f *finder, err error) {
	f, ok := t.finders.Get().(*finder)
	if ok && f.format == format && f.canReuseFor(b) {
		f.batch = b
		return f, nil
	}
	f = &finder{
		batch:  b,
		tree:   t,
		format: format,
		kinds:  maps.Clone(b.Kinds),
		traits: b.Traits,
		fields: slices.Clone(b.Layout.fields),
	}
	f.indexNames()
	switch {
	case decodingOf(t.typ, format) == byUnmarshalJSON: // rebuild each row as JSON for the type's own method
		f.root, err = f.objectScanner(t.member, "")
	case t.fieldsErr != nil: // the struct cannot be read field by field
		err = fmt.Errorf("%w; cannot fall back to the UnmarshalJSON method of %v "+
			"because the rows may not come from JSON files", t.fieldsErr, t.typ)
	default:
		f.root, err = f.structScanner(t.member, "")
	}
	return f, err
}

// canReuseFor reports whether b has the same data source and schema that the scanners were built for.
func (f *finder) canReuseFor(b *Batch) bool {
	return f.traits.SameSource(b.Traits) && slices.EqualFunc(f.fields, b.Layout.fields, Field.Equal) && maps.Equal(f.kinds, b.Kinds)
}

// matching returns the column names or group prefixes that equal name, ignoring case. An exact match is returned alone.
func (f *finder) matching(name string) []string {
	matches := f.names[strings.ToLower(name)]
	if slices.Contains(matches, name) {
		return []string{name}
	}
	return slices.Clone(matches)
}

// indexNames builds f.names. The column "a.b.c" adds "a.", "a.b." and "a.b.c".
func (f *finder) indexNames() {
	f.names = make(map[string][]string, len(f.batch.Layout.fields))
	for _, field := range f.batch.Layout.fields {
		end := 0
		for part := range strings.SplitAfterSeq(field.Name, ".") {
			end += len(part)
			name := field.Name[:end]
			if lower := strings.ToLower(name); !slices.Contains(f.names[lower], name) {
				f.names[lower] = append(f.names[lower], name)
			}
		}
	}
}

// structScanner returns the scanner for a struct or a list of structs, whose columns begin with prefix.
func (f *finder) structScanner(m member, prefix string) (*scanner, error) {
	s := &scanner{member: m, finder: f, fields: []*scanner{}}
	for _, field := range m.members {
		if isListType(indirect(m.typ)) { // a list of structs is stored as one list per field
			field.typ = listOf(indirect(m.typ), field.typ, field.omitsEmpty)
		}
		inner, err := f.fieldScanner(field, prefix)
		if err != nil {
			return nil, err
		}
		if inner != nil {
			s.fields = append(s.fields, inner)
		}
	}
	return s, nil
}

// listOf returns the Go type for reading one field of a list of structs, which is stored as one list
// per field. For example, the string field of a [][]Author is read as [][]string. A field that may be null
// is wrapped in a pointer, so the same field of a []*Author is read as []*string.
func listOf(list, field reflect.Type, mayBeNull bool) reflect.Type {
	switch {
	case list.Kind() == reflect.Pointer:
		return listOf(list.Elem(), field, true)
	case isListType(list):
		return reflect.SliceOf(listOf(list.Elem(), field, mayBeNull))
	case mayBeNull && !canBeNil(field):
		return reflect.PointerTo(field)
	}
	return field
}

// fieldScanner returns the scanner for field m of a struct whose columns start with prefix.
// It returns nil if the field has no column and is allowed to stay zero.
func (f *finder) fieldScanner(m member, prefix string) (*scanner, error) {
	if m.isFlattened() { // an embedded struct
		return f.structScanner(m, prefix)
	}
	formatTag := f.batch.Traits.Tag // the struct tag of the file's format: "json", "parquet", "csv" or ""
	nameInTag := tagName(m.tag, formatTag)

	// Try each candidate name, first as a single column and then as a group.
	for name, caseSensitive := range m.names(formatTag) {
		// f.matching ignores case. isRejected filters out the matches that this field must not use.
		isRejected := func(match string) bool {
			match = strings.TrimSuffix(match, ".")
			if caseSensitive && match != prefix+name {
				return true
			}
			// Reject a column that has the exact name of a different field, as encoding/json does: with the
			// fields ID and Id, the column "Id" belongs to Id. f.tree.columns holds the names of all fields.
			namedByThisField := match == m.column || match == prefix+nameInTag
			namedByOtherField := !namedByThisField && f.tree.columns[match]
			return namedByOtherField
		}
		matches := slices.DeleteFunc(f.matching(prefix+name), isRejected)
		if len(matches) > 1 {
			return nil, fmt.Errorf("batch: field %s matches multiple columns %q; select one with a json tag", m.path, matches)
		}
		if len(matches) == 1 {
			return f.leafScanner(m, matches[0])
		}
		if groups := slices.DeleteFunc(f.matching(prefix+name+"."), isRejected); len(groups) > 0 {
			return f.groupScanner(m, groups[0])
		}
	}
	skippedByWriter := nameInTag == "-"
	if skippedByWriter || f.isAlwaysNull(m, prefix) {
		return nil, nil
	}
	return nil, fmt.Errorf("batch: field %s: column %q not found (available columns: %v); "+
		"set the column name in a json tag, or skip the field with `json:\"-\"`", m.path, m.column, f.batch.Layout.fields)
}

// isAlwaysNull reports whether a field without a column should be treated as null instead of as an error.
// This only applies to JSON files, where a key that is null or absent in every row gets no column.
func (f *finder) isAlwaysNull(m member, prefix string) bool {
	hasKey := f.batch.Traits.HasKey // reports whether the first JSON rows contain a key; nil if this rule does not apply
	if hasKey == nil || !m.acceptsNull() {
		return false
	}
	isNested := prefix != ""
	if m.omitsEmpty || isNested {
		return true
	}
	// encoding/json writes a top-level field without omitempty even if it is null. If its key is missing
	// from the file, the name is probably misspelled.
	return hasKey(m.jsonKey())
}

// groupScanner returns a scanner that assembles field m from all columns that start with prefix.
// The field is usually a struct or a list of structs. It may also be a map, an any, or a type with UnmarshalJSON.
func (f *finder) groupScanner(m member, prefix string) (*scanner, error) {
	t := indirect(m.typ)
	// The file format of the group's first column stands for the whole group.
	first := slices.IndexFunc(f.fields, func(column Field) bool { return strings.HasPrefix(column.Name, prefix) })
	format := f.formatOf(f.fields[first].Name)
	item, _ := copiedItemOf(t, format) // the innermost element type if t is a list, otherwise t
	// isPlain reports whether a type is filled in directly, without calling an Unmarshal method.
	isPlain := func(t reflect.Type) bool { return !hasOwnEncoding(t) || decodingOf(t, format) == byCopy }
	switch {
	case decodingOf(t, format) == byUnmarshalJSON:
		return f.objectScanner(m, prefix)
	case t.Kind() == reflect.Map && isPlain(t):
		return f.mapScanner(m, t, prefix)
	case t == reflect.TypeFor[any]():
		return f.mapScanner(m, reflect.TypeFor[map[string]any](), prefix)
	case item.Kind() == reflect.Struct && methodsOf(item).json && format == traits.Unknown:
		return nil, fmt.Errorf("batch: cannot scan field %s: type %v implements UnmarshalJSON, "+
			"but the dataset does not record whether the columns under %q came from JSON; "+
			"regenerate the shards, or use a struct without that method", m.path, m.typ, prefix)
	case item.Kind() != reflect.Struct || !isPlain(item):
		return nil, fmt.Errorf("batch: field %s of type %v is incompatible with the nested columns with prefix %q; "+
			"use a struct type", m.path, m.typ, prefix)
	}
	// The field is a struct or a list of structs.
	if len(m.members) == 0 {
		// The tree omits the fields of structs inside maps, nested lists and recursive types. Add them now.
		if err := m.addFields(item, prefix, nil, []reflect.Type{item}); err != nil {
			return nil, err
		}
	}
	return f.structScanner(m, prefix)
}

// mapScanner returns the scanner for a map of type t. The keys are taken from the column names:
// with the prefix "scores.", the column "scores.math" becomes the entry "math".
func (f *finder) mapScanner(m member, t reflect.Type, prefix string) (*scanner, error) {
	s := &scanner{member: m, finder: f, mapType: t}
	item, _ := innermostItem(t.Elem())
	// If the map's values can have fields or keys themselves, one entry may span a group of columns.
	mayNest := isPlainStruct(item) || canBeNil(item) || decodingOf(item, f.format) == byUnmarshalJSON
	seen := map[string]bool{}
	for _, field := range f.batch.Layout.fields {
		key, ok := strings.CutPrefix(field.Name, prefix)
		if !ok {
			continue
		}
		name := field.Name
		newScanner := f.leafScanner
		if isGroup := mayNest && strings.Contains(key, "."); isGroup {
			// For example, "users.ann.age" and "users.ann.city" both belong to the entry "ann".
			key = outerKey(key, item)
			name = prefix + key + "."
			newScanner = f.groupScanner
		}
		if seen[name] {
			continue
		}
		seen[name] = true
		entry := member{typ: t.Elem(), path: m.path + "[" + key + "]", column: prefix + key, omitsEmpty: true}
		inner, err := newScanner(entry, name)
		if err != nil {
			return nil, err
		}
		inner.key = key
		s.fields = append(s.fields, inner)
	}
	return s, nil
}

// outerKey returns the map key at the start of a dotted path. value is the type of the map's values.
//
// Keys may contain dots. If value is a struct, the key ends before the first part that names a field:
// with a field Hits, the key in "example.com.hits" is "example.com". Otherwise it ends at the first dot.
func outerKey(path string, value reflect.Type) string {
	parts := strings.Split(path, ".")
	fields, err := treeOf(value, forJSONObjects)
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
