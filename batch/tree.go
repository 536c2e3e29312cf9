package batch

import (
	"cmp"
	"fmt"
	"reflect"
	"sync"
)

// A tree describes a user's struct type for Scan and FromStructs, and is computed once per type. Its nodes are
// members (see members.go): the root is the struct itself, and the children of a member are its fields.
type structInfo struct {
	fieldInfo                   // the root
	columns     map[string]bool // the column names of all members
	jsonFields  []jsonField     // the fields, flattened for decoding JSON objects
	rowScanners sync.Pool       // caches the field-to-column matches (*finder) of earlier batches

	hasUnmarshaler bool // whether some type in the tree decodes itself with an Unmarshal method

	// fieldsErr is normally nil. Otherwise it says why the fields cannot be used, for example because none is
	// exported. Only the type's UnmarshalJSON method can then decode a row.
	fieldsErr error
}

// rowStructCache and jsonStructCache cache a *tree per reflect.Type.
var rowStructCache, jsonStructCache sync.Map

// rowStructInfo returns the tree for a struct type that is stored in the columns of a batch.
func rowStructInfo(t reflect.Type) (*structInfo, error) {
	if known, ok := rowStructCache.Load(t); ok {
		return known.(*structInfo), nil
	}
	return buildStructInfo(fieldInfo{typ: t}, &rowStructCache)
}

// jsonStructInfo returns the tree for a struct type that is decoded from a JSON object.
func jsonStructInfo(t reflect.Type) (*structInfo, error) {
	if known, ok := jsonStructCache.Load(t); ok {
		return known.(*structInfo), nil
	}
	return buildStructInfo(fieldInfo{typ: t, inJSON: true}, &jsonStructCache)
}

// scanStructInfo is like rowStructInfo, but also accepts a row type without usable fields if it has UnmarshalJSON.
func scanStructInfo(t reflect.Type) (*structInfo, error) {
	root, err := rowStructInfo(t)
	if err != nil && unmarshalersOf(t).json {
		withoutFields := fieldInfo{typ: t, path: typeDisplayName(t)}
		return &structInfo{fieldInfo: withoutFields, hasUnmarshaler: true, fieldsErr: err}, nil
	}
	return root, err
}

// buildStructInfo builds the tree for root.typ, and stores it in the cache.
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

// typeDisplayName returns the name of a row type in error messages, which is "struct" for an anonymous type.
func typeDisplayName(t reflect.Type) string { return cmp.Or(t.Name(), "struct") }

// collectColumnNames adds the columns of the member, and of those within it, to a set.
func (fi *fieldInfo) collectColumnNames(dst map[string]bool) {
	dst[fi.column] = true
	for _, field := range fi.subfields {
		field.collectColumnNames(dst)
	}
}
