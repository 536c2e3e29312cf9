package batch

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
)

// A member is a node in the tree that describes a user's struct type: either the struct itself or a
// possibly nested field. Scan and FromStructs walk the same tree, so they agree on column names.
type fieldInfo struct {
	typ       reflect.Type
	index     int         // field index in the parent struct
	path      string      // Go path for error messages, such as Review.Author.Name
	column    string      // column name, such as author.name; "" for the root and for embedded structs
	subfields []fieldInfo // child fields, if typ is a struct, a pointer to one or a slice of them

	name            string // Go field name
	tag             reflect.StructTag
	omitEmpty       bool // the zero value is written as null, as with omitempty
	isQuoted        bool // the json tag has the "string" option
	isJSONInParquet bool // the parquet tag has the "json" option
	scale           int  // number of decimal places, if the field is tagged decimal
	inJSON          bool // the whole tree is decoded from a JSON object instead of from columns; inherited from the root
}

// isFlattened reports whether the member is the root or an embedded struct, and so adds no part to column names.
func (fi *fieldInfo) isFlattened() bool { return fi.column == "" }

// A structScope describes where a struct lies within the user's type.
type structScope struct {
	prefix    string         // the start of the struct's column names, such as "author."
	enclosing []reflect.Type // the structs that contain it, to stop at recursive types
	// shadowed lists, for an embedded struct, the column names that the outer structs use. As in Go, an
	// outer field shadows an embedded one: in struct{ Base; ID int }, Base.ID is skipped.
	shadowed []string
}

// addFields recursively adds the fields of struct type t to m.members.
func (fi *fieldInfo) addFields(t reflect.Type, scope structScope) error {
	isRoot := len(scope.enclosing) == 0
	scope.enclosing = append(scope.enclosing, t)
	fields, err := fi.declaredFields(t, scope)
	if err != nil {
		return err
	}
	for _, field := range fields {
		if !slices.Contains(scope.shadowed, field.column) {
			fi.subfields = append(fi.subfields, field)
		}
	}
	// The root must have fields. An inner struct may be empty if it is embedded, or if Scan can set it through a method.
	mayBeEmpty := !isRoot && (fi.isFlattened() || hasSQLOrCSVDecoder(t))
	if len(fi.subfields) == 0 && !mayBeEmpty {
		return fmt.Errorf("batch: %s has no exported fields", fi.path)
	}

	// Descend into the fields that are structs themselves. The names used so far shadow those in embedded structs.
	usedColumns := slices.Concat(scope.shadowed, columnNames(fields))
	for i := range fi.subfields {
		field := &fi.subfields[i]
		inner := structScope{prefix: field.column + ".", enclosing: scope.enclosing}
		if field.isFlattened() { // an embedded struct
			inner = structScope{prefix: scope.prefix, enclosing: scope.enclosing, shadowed: usedColumns}
		}
		if err := field.addFieldsIfStruct(inner); err != nil {
			return err
		}
	}
	// Drop embedded structs that contribute no columns, such as sync.Mutex.
	fi.subfields = slices.DeleteFunc(fi.subfields, func(f fieldInfo) bool { return f.isFlattened() && len(f.subfields) == 0 })
	return nil
}

// fastPathFields returns a member, without children, for each usable field of t, which is m's struct type.
func (fi *fieldInfo) declaredFields(t reflect.Type, scope structScope) (fields []fieldInfo, err error) {
	for f := range t.Fields() {
		isRecursive := slices.Contains(scope.enclosing, indirect(f.Type))
		embedded := f.Anonymous && isPlainStruct(indirect(f.Type)) && !isRecursive
		visible := f.IsExported() || embedded
		if !visible || fi.isIgnoredByTag(f.Tag) {
			continue
		}
		field := fieldInfo{typ: f.Type, index: f.Index[0], path: fi.path + "." + f.Name, name: f.Name, tag: f.Tag, inJSON: fi.inJSON}
		field.parseTagOptions()
		if !f.IsExported() && f.Type.Kind() == reflect.Pointer {
			return nil, fmt.Errorf("batch: cannot set field %s: embedded pointer to an unexported struct; "+
				"export the struct type or embed it by value", field.path)
		}
		jsonName := tagName(f.Tag, "json")
		hasOwnColumnName := !embedded || jsonName != "" // a json name turns an embedded struct into an ordinary field
		if hasOwnColumnName {
			field.column = scope.prefix + cmp.Or(jsonName, tagName(f.Tag, "parquet"), tagName(f.Tag, "csv"), f.Name)
		}
		fields = append(fields, field)
	}
	return fields, nil
}

// isIgnoredByTag reports whether a field of m is tagged "-". In a JSON object, only the json tag counts.
// Elsewhere, the first tag that is set decides.
func (fi *fieldInfo) isIgnoredByTag(tag reflect.StructTag) bool {
	if fi.inJSON {
		return tag.Get("json") == "-"
	}
	return cmp.Or(tag.Get("json"), tag.Get("parquet"), tag.Get("csv")) == "-"
}

// columnNames returns the column names of the fields, other than embedded structs, which have none.
func columnNames(fields []fieldInfo) (names []string) {
	for _, field := range fields {
		if !field.isFlattened() {
			names = append(names, field.column)
		}
	}
	return names
}

// addFieldsIfStruct calls addFields if m is a struct, a pointer to one or a slice of them.
func (fi *fieldInfo) addFieldsIfStruct(scope structScope) error {
	if fi.inJSON && !fi.isFlattened() {
		return nil // a nested JSON object gets its own tree when it is parsed
	}
	t := indirect(fi.typ)
	if t.Kind() == reflect.Slice && !hasCustomEncoding(t) {
		t = t.Elem()
	}
	if isRecursive := slices.Contains(scope.enclosing, t); isRecursive || !isPlainStruct(t) {
		return nil
	}
	return fi.addFields(t, scope)
}

// acceptsNull reports whether the member can be left at its zero value when all its columns are null.
func (fi *fieldInfo) acceptsNull() bool {
	if fi.omitEmpty || canBeNil(fi.typ) {
		return true
	}
	if fi.typ.Kind() == reflect.Struct && isSQLScanner(fi.typ) {
		return true
	}
	// Any other struct accepts null if all its fields do.
	requiresValue := func(field fieldInfo) bool { return !field.acceptsNull() }
	return len(fi.subfields) > 0 && !slices.ContainsFunc(fi.subfields, requiresValue)
}

// sampleError wraps err with the sample index and the member's path.
func (fi *fieldInfo) sampleError(sample int, err error) error {
	return &SampleError{sample, fmt.Errorf("batch: field %s: %w", fi.path, err)}
}
