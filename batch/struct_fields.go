package batch

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
)

// A fieldInfo describes a user's struct type or one of its possibly nested fields. The descriptions form a tree, which
// Scan and FromStructs both use, so that they agree on column names.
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
	inJSON          bool // the top-level struct is decoded from a JSON object, not from columns
}

// isRootOrEmbedded reports whether fi describes the top-level struct or an embedded struct, neither of which adds a
// prefix to the column names of its fields.
func (fi *fieldInfo) isRootOrEmbedded() bool { return fi.column == "" }

// A structScope holds the context needed to map the fields of a nested or embedded struct to column names.
type structScope struct {
	prefix    string         // prepended to the struct's column names, such as "author."
	enclosing []reflect.Type // the enclosing struct types, used to detect recursive types
	// shadowed lists, for an embedded struct, the column names that the outer structs use. As in Go, an
	// outer field shadows an embedded one: in struct{ Base; ID int }, Base.ID is skipped.
	shadowed []string
}

// addFields recursively collects the fields of struct type t in fi.subfields. scope determines the prefix of their
// column names and which fields are shadowed by an outer struct.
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
	// The root must have fields. An inner struct may be empty if it is embedded, or if Scan can set it through a
	// method.
	mayBeEmpty := !isRoot && (fi.isRootOrEmbedded() || hasSQLOrCSVDecoder(t))
	if len(fi.subfields) == 0 && !mayBeEmpty {
		return fmt.Errorf("batch: %s has no exported fields", fi.path)
	}

	// Descend into the fields that are structs themselves. The names used so far shadow those in embedded structs.
	usedColumns := slices.Concat(scope.shadowed, columnNames(fields))
	for i := range fi.subfields {
		field := &fi.subfields[i]
		inner := structScope{prefix: field.column + ".", enclosing: scope.enclosing}
		if field.isRootOrEmbedded() { // an embedded struct
			inner = structScope{prefix: scope.prefix, enclosing: scope.enclosing, shadowed: usedColumns}
		}
		if err := field.addFieldsIfStruct(inner); err != nil {
			return err
		}
	}
	// Drop embedded structs that contribute no columns, such as sync.Mutex.
	fi.subfields = slices.DeleteFunc(fi.subfields, func(f fieldInfo) bool { return f.isRootOrEmbedded() && len(f.subfields) == 0 })
	return nil
}

// declaredFields returns the exported fields and embedded structs declared in struct type t, except those tagged "-".
// It does not descend into nested structs. Column names start with scope.prefix.
func (fi *fieldInfo) declaredFields(t reflect.Type, scope structScope) (fields []fieldInfo, err error) {
	for f := range t.Fields() {
		isRecursive := slices.Contains(scope.enclosing, indirect(f.Type))
		embedded := f.Anonymous && isPlainStruct(indirect(f.Type)) && !isRecursive
		visible := f.IsExported() || embedded
		if !visible || fi.isIgnoredByTag(f.Tag) {
			continue
		}
		field := fieldInfo{
			typ: f.Type, index: f.Index[0], path: fi.path + "." + f.Name, name: f.Name, tag: f.Tag, inJSON: fi.inJSON,
		}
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

// isIgnoredByTag reports whether tag excludes a struct field with "-". When decoding a JSON object, it checks only the
// json tag. Otherwise it checks the first non-empty tag among json, parquet and csv.
func (fi *fieldInfo) isIgnoredByTag(tag reflect.StructTag) bool {
	if fi.inJSON {
		return tag.Get("json") == "-"
	}
	return cmp.Or(tag.Get("json"), tag.Get("parquet"), tag.Get("csv")) == "-"
}

// columnNames returns the column name of each field, skipping embedded structs.
func columnNames(fields []fieldInfo) (names []string) {
	for _, field := range fields {
		if !field.isRootOrEmbedded() {
			names = append(names, field.column)
		}
	}
	return names
}

// addFieldsIfStruct collects the nested fields of fi if its type is a struct, a struct pointer or a slice of structs.
// It does nothing for other types.
func (fi *fieldInfo) addFieldsIfStruct(scope structScope) error {
	if fi.inJSON && !fi.isRootOrEmbedded() {
		return nil // a nested JSON object gets its own structInfo when it is parsed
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

// acceptsNull reports whether the field can represent a null with its zero value, as pointers, omitempty fields and
// sql.NullString can.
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

// sampleError wraps err in a *SampleError that identifies the sample and the struct field.
func (fi *fieldInfo) sampleError(sample int, err error) error {
	return &SampleError{sample, fmt.Errorf("batch: field %s: %w", fi.path, err)}
}
