package batch

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
)

// A member is a node in the tree that describes a user's struct type: either the struct itself or a
// possibly nested field. Scan and FromStructs walk the same tree, so they agree on column names.
type member struct {
	typ     reflect.Type
	index   int      // field index in the parent struct
	path    string   // Go path for error messages, such as Review.Author.Name
	column  string   // column name, such as author.name; "" for the root and for embedded structs
	members []member // child fields, if typ is a struct, a pointer to one or a slice of them

	name            string // Go field name
	tag             reflect.StructTag
	omitsEmpty      bool // the zero value is written as null, as with omitempty
	isQuoted        bool // the json tag has the "string" option
	isJSONInParquet bool // the parquet tag has the "json" option
	scale           int  // number of decimal places, if the field is tagged decimal
	inJSON          bool // the whole tree is decoded from a JSON object instead of from columns; inherited from the root
}

// isFlattened reports whether the member is the root or an embedded struct, and so adds no part to column names.
func (m *member) isFlattened() bool { return m.column == "" }

// A scope describes where a struct lies within the user's type.
type scope struct {
	prefix    string         // the start of the struct's column names, such as "author."
	enclosing []reflect.Type // the structs that contain it, to stop at recursive types
	// shadowed lists, for an embedded struct, the column names that the outer structs use. As in Go, an
	// outer field shadows an embedded one: in struct{ Base; ID int }, Base.ID is skipped.
	shadowed []string
}

// addFields recursively adds the fields of struct type t to m.members.
func (m *member) addFields(t reflect.Type, in scope) error {
	isRoot := len(in.enclosing) == 0
	in.enclosing = append(in.enclosing, t)
	fields, err := m.directFields(t, in)
	if err != nil {
		return err
	}
	for _, field := range fields {
		if !slices.Contains(in.shadowed, field.column) {
			m.members = append(m.members, field)
		}
	}
	// The root must have fields. An inner struct may be empty if it is embedded, or if Scan can set it through a method.
	mayBeEmpty := !isRoot && (m.isFlattened() || scansWithoutFields(t))
	if len(m.members) == 0 && !mayBeEmpty {
		return fmt.Errorf("batch: %s has no exported fields", m.path)
	}

	// Descend into the fields that are structs themselves. The names used so far shadow those in embedded structs.
	usedColumns := slices.Concat(in.shadowed, columnNames(fields))
	for i := range m.members {
		field := &m.members[i]
		inner := scope{prefix: field.column + ".", enclosing: in.enclosing}
		if field.isFlattened() { // an embedded struct
			inner = scope{prefix: in.prefix, enclosing: in.enclosing, shadowed: usedColumns}
		}
		if err := field.addFieldsIfStruct(inner); err != nil {
			return err
		}
	}
	// Drop embedded structs that contribute no columns, such as sync.Mutex.
	m.members = slices.DeleteFunc(m.members, func(f member) bool { return f.isFlattened() && len(f.members) == 0 })
	return nil
}

// directFields returns a member, without children, for each usable field of t, which is m's struct type.
func (m *member) directFields(t reflect.Type, in scope) (fields []member, err error) {
	for f := range t.Fields() {
		isRecursive := slices.Contains(in.enclosing, indirect(f.Type))
		embedded := f.Anonymous && isPlainStruct(indirect(f.Type)) && !isRecursive
		visible := f.IsExported() || embedded
		if !visible || m.skipsField(f.Tag) {
			continue
		}
		field := member{typ: f.Type, index: f.Index[0], path: m.path + "." + f.Name, name: f.Name, tag: f.Tag, inJSON: m.inJSON}
		field.readTagOptions()
		if !f.IsExported() && f.Type.Kind() == reflect.Pointer {
			return nil, fmt.Errorf("batch: cannot set field %s: embedded pointer to an unexported struct; "+
				"export the struct type or embed it by value", field.path)
		}
		jsonName := tagName(f.Tag, "json")
		hasOwnColumnName := !embedded || jsonName != "" // a json name turns an embedded struct into an ordinary field
		if hasOwnColumnName {
			field.column = in.prefix + cmp.Or(jsonName, tagName(f.Tag, "parquet"), tagName(f.Tag, "csv"), f.Name)
		}
		fields = append(fields, field)
	}
	return fields, nil
}

// skipsField reports whether a field of m is tagged "-". In a JSON object, only the json tag counts.
// Elsewhere, the first tag that is set decides.
func (m *member) skipsField(tag reflect.StructTag) bool {
	if m.inJSON {
		return tag.Get("json") == "-"
	}
	return cmp.Or(tag.Get("json"), tag.Get("parquet"), tag.Get("csv")) == "-"
}

// columnNames returns the column names of the fields, other than embedded structs, which have none.
func columnNames(fields []member) (names []string) {
	for _, field := range fields {
		if !field.isFlattened() {
			names = append(names, field.column)
		}
	}
	return names
}

// addFieldsIfStruct calls addFields if m is a struct, a pointer to one or a slice of them.
func (m *member) addFieldsIfStruct(in scope) error {
	if m.inJSON && !m.isFlattened() {
		return nil // a nested JSON object gets its own tree when it is parsed
	}
	t := indirect(m.typ)
	if t.Kind() == reflect.Slice && !hasOwnEncoding(t) {
		t = t.Elem()
	}
	if isRecursive := slices.Contains(in.enclosing, t); isRecursive || !isPlainStruct(t) {
		return nil
	}
	return m.addFields(t, in)
}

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

// sampleError wraps err with the sample index and the member's path.
func (m *member) sampleError(sample int, err error) error {
	return &SampleError{sample, fmt.Errorf("batch: field %s: %w", m.path, err)}
}
