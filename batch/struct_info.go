package batch

import (
	"cmp"
	"fmt"
	"reflect"
	"sync"
)

// A structInfo describes how a user's struct type maps to columns. It is computed once per type and shared by Scan and
// FromStructs.
type structInfo struct {
	fieldInfo                   // describes the struct itself
	columns     map[string]bool // the column names of all fields, including nested ones
	jsonFields  []jsonField     // the fields, flattened for decoding JSON objects
	rowScanners sync.Pool       // *rowScanner values from earlier batches, for reuse

	hasUnmarshaler bool // whether the struct or any type nested in it has an unmarshal method

	// fieldsErr is normally nil. Otherwise it says why the fields cannot be used, for example because none is
	// exported. Only the type's UnmarshalJSON method can then decode a row.
	fieldsErr error
}

// rowStructCache and jsonStructCache cache a *structInfo per reflect.Type.
var rowStructCache, jsonStructCache sync.Map

// rowStructInfo returns the mapping between the fields of struct type t and the columns of a batch. The result is
// cached.
func rowStructInfo(t reflect.Type) (*structInfo, error) {
	if known, ok := rowStructCache.Load(t); ok {
		return known.(*structInfo), nil
	}
	return buildStructInfo(fieldInfo{typ: t}, &rowStructCache)
}

// jsonStructInfo returns the mapping between the fields of struct type t and the keys of a JSON object. The result is
// cached.
func jsonStructInfo(t reflect.Type) (*structInfo, error) {
	if known, ok := jsonStructCache.Load(t); ok {
		return known.(*structInfo), nil
	}
	return buildStructInfo(fieldInfo{typ: t, inJSON: true}, &jsonStructCache)
}

// structInfoForScan returns the field information that Scan needs to decode rows into type t. It returns an error if
// t's fields cannot be mapped to columns, unless t implements json.Unmarshaler.
func structInfoForScan(t reflect.Type) (*structInfo, error) {
	root, err := rowStructInfo(t)
	if err != nil && unmarshalersOf(t).json {
		withoutFields := fieldInfo{typ: t, path: typeDisplayName(t)}
		return &structInfo{fieldInfo: withoutFields, hasUnmarshaler: true, fieldsErr: err}, nil
	}
	return root, err
}

// buildStructInfo analyzes the fields of the struct type root.typ, stores the result in cache, and returns it.
func buildStructInfo(root fieldInfo, cache *sync.Map) (*structInfo, error) {
	t := root.typ
	if t.Kind() != reflect.Struct {
		return nil, fmt.Errorf("batch: row type %v is not a struct", t)
	}
	root.path = typeDisplayName(t)
	if err := root.addFields(t, structScope{}); err != nil {
		return nil, err
	}
	built := &structInfo{
		fieldInfo:      root,
		columns:        map[string]bool{},
		jsonFields:     root.flattenJSONFields(nil),
		hasUnmarshaler: containsUnmarshaler(t, map[reflect.Type]bool{}),
	}
	root.collectColumnNames(built.columns)
	cache.Store(t, built)
	return built, nil
}

// typeDisplayName returns the name of t for use in error messages, or "struct" if t is anonymous.
func typeDisplayName(t reflect.Type) string { return cmp.Or(t.Name(), "struct") }

// collectColumnNames adds the column names of fi and all its nested fields to the set dst.
func (fi *fieldInfo) collectColumnNames(dst map[string]bool) {
	dst[fi.column] = true
	for _, field := range fi.subfields {
		field.collectColumnNames(dst)
	}
}
