package batch

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/rows/traits"
)

// finder finds the columns of a batch for the members of a tree, and makes their scanners. That takes longer than
// scanning a few rows, so it also serves later batches of the same source.
type finder struct {
	batch  *Batch
	tree   *tree
	kinds  map[string]string
	traits traits.Traits
	format traits.Format // the format to assume for a column that comes from files of several formats
	fields []Field
	root   *scanner
	leaves []*scanner // those that have a column
	// names has the names of the columns, and their beginnings such as "author.", by their lower case.
	names map[string][]string
}

// finderFor returns a finder with the scanners for a batch.
func (t *tree) finderFor(b *Batch, format traits.Format) (f *finder, err error) {
	f, ok := t.finders.Get().(*finder)
	if ok && f.format == format && f.suits(b) {
		f.batch = b
		return f, nil
	}
	f = &finder{batch: b, tree: t, format: format, kinds: maps.Clone(b.Kinds), traits: b.Traits, fields: slices.Clone(b.Layout.fields)}
	f.indexNames()
	switch {
	case decodingOf(t.typ, format) == byUnmarshalJSON:
		f.root, err = f.objectScanner(t.member, "")
	case t.fieldsErr != nil:
		err = fmt.Errorf("%w; the type's UnmarshalJSON method is only used if all rows are known to come from JSON files", t.fieldsErr)
	default:
		f.root, err = f.structScanner(t.member, "")
	}
	return f, err
}

// suits reports whether a batch has the source and the columns for which the scanners were made.
func (f *finder) suits(b *Batch) bool {
	return f.traits.SameSource(b.Traits) && slices.EqualFunc(f.fields, b.Layout.fields, Field.Equal) && maps.Equal(f.kinds, b.Kinds)
}

// matching returns this name if the batch has it, or else those that differ from it in the case of letters.
func (f *finder) matching(name string) []string {
	matches := f.names[strings.ToLower(name)]
	if slices.Contains(matches, name) {
		return []string{name}
	}
	return slices.Clone(matches)
}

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
		if isListType(indirect(m.typ)) {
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

// listOf returns the type that holds one field of all structs in a list, which may be nested.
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

// fieldScanner returns the scanner for a field of a struct, or nil if the field's writer has left it out.
func (f *finder) fieldScanner(m member, prefix string) (*scanner, error) {
	if m.column == "" {
		return f.structScanner(m, prefix)
	}
	tag := f.batch.Traits.Tag
	tagged := nameIn(m.tag, tag)
	for name, isExact := range m.names(tag) {
		// As in encoding/json, a column that one field names exactly doesn't fill another.
		isForeign := func(match string) bool {
			match = strings.TrimSuffix(match, ".")
			return isExact && match != prefix+name || match != m.column && match != prefix+tagged && f.tree.columns[match]
		}
		matches := slices.DeleteFunc(f.matching(prefix+name), isForeign)
		if len(matches) > 1 {
			return nil, fmt.Errorf("batch: field %s matches multiple columns %q; select one with a json tag", m.path, matches)
		}
		if len(matches) == 1 {
			return f.leafScanner(m, matches[0])
		}
		if groups := slices.DeleteFunc(f.matching(prefix+name+"."), isForeign); len(groups) > 0 {
			return f.groupScanner(m, groups[0])
		}
	}
	if tagged == "-" || f.hasNoValues(m, prefix) {
		return nil, nil
	}
	return nil, fmt.Errorf("batch: field %s: column %q not found (available columns: %v); set the column name in a json tag, or skip the field with `json:\"-\"`", m.path, m.column, f.batch.Layout.fields)
}

// hasNoValues reports whether a field lacks a column since no row of some JSON files has a value for it. Unless
// encoding/json omits it, a top-level key must be there, so that a wrong name stays an error.
func (f *finder) hasNoValues(m member, prefix string) bool {
	hasKey := f.batch.Traits.HasKey
	return hasKey != nil && m.takesNull() && (m.omitsEmpty || prefix != "" || hasKey(m.jsonKey()))
}

// groupScanner returns the scanner for a member that has all columns with a prefix.
func (f *finder) groupScanner(m member, prefix string) (*scanner, error) {
	t := indirect(m.typ)
	first := slices.IndexFunc(f.fields, func(column Field) bool { return strings.HasPrefix(column.Name, prefix) })
	format := f.formatOf(f.fields[first].Name)
	item, _ := copiedItemOf(t, format)
	isPlain := func(t reflect.Type) bool { return !hasEncoding(t) || decodingOf(t, format) == byCopy }
	switch {
	case decodingOf(t, format) == byUnmarshalJSON:
		return f.objectScanner(m, prefix)
	case t.Kind() == reflect.Map && isPlain(t):
		return f.mapScanner(m, t, prefix)
	case t == reflect.TypeFor[any]():
		return f.mapScanner(m, reflect.TypeFor[map[string]any](), prefix)
	case item.Kind() == reflect.Struct && methodsOf(item).json && format == traits.Unknown:
		return nil, fmt.Errorf("batch: field %s of type %v implements UnmarshalJSON, but the columns with prefix %q are not known to come from JSON; regenerate the shards, or use a struct without that method", m.path, m.typ, prefix)
	case item.Kind() != reflect.Struct || !isPlain(item):
		return nil, fmt.Errorf("batch: field %s of type %v is incompatible with the nested columns with prefix %q; use a struct type", m.path, m.typ, prefix)
	case len(m.members) == 0: // the tree ends at maps, at nested lists and at recursive types
		if err := m.addFields(item, prefix, nil, []reflect.Type{item}); err != nil {
			return nil, err
		}
	}
	return f.structScanner(m, prefix)
}

// mapScanner returns the scanner for a map of the type t. The names of the columns with a prefix have its keys.
func (f *finder) mapScanner(m member, t reflect.Type, prefix string) (*scanner, error) {
	s := &scanner{member: m, finder: f, mapType: t}
	item, _ := itemOf(t.Elem())
	mayNest := hasFields(item) || canBeNil(item) || decodingOf(item, f.format) == byUnmarshalJSON
	seen := map[string]bool{}
	for _, field := range f.batch.Layout.fields {
		key, ok := strings.CutPrefix(field.Name, prefix)
		name, newScanner := field.Name, f.leafScanner
		if ok && mayNest && strings.Contains(key, ".") {
			key = outerKey(key, item)
			name, newScanner = prefix+key+".", f.groupScanner
		}
		if !ok || seen[name] {
			continue
		}
		seen[name] = true
		inner, err := newScanner(member{typ: t.Elem(), path: m.path + "[" + key + "]", column: prefix + key, omitsEmpty: true}, name)
		if err != nil {
			return nil, err
		}
		inner.key = key
		s.fields = append(s.fields, inner)
	}
	return s, nil
}

// outerKey returns the key of a map in a path such as "example.com.hits". If its values are structs, that is all
// before the first name of a field. Otherwise it ends at the first dot.
func outerKey(path string, value reflect.Type) string {
	parts := strings.Split(path, ".")
	fields, err := treeOf(value, true)
	for i := 1; err == nil && i < len(parts); i++ {
		if _, match := fields.fieldFor(parts[i]); match != noMatch {
			return strings.Join(parts[:i], ".")
		}
	}
	return parts[0]
}
