package batch

import (
	"cmp"
	"fmt"
	"reflect"
	"sync"
)

// A tree describes a user's struct type for Scan and FromStructs, and is computed once per type. Its nodes are
// members (see members.go): the root is the struct itself, and the children of a member are its fields.
type tree struct {
	member                  // the root
	columns map[string]bool // the column names of all members
	keys    []keyField      // the fields, flattened for decoding JSON objects
	finders sync.Pool       // caches the field-to-column matches (*finder) of earlier batches

	hasUnmarshaler bool // whether some type in the tree decodes itself with an Unmarshal method

	// fieldsErr is normally nil. Otherwise it says why the fields cannot be used, for example because none is
	// exported. Only the type's UnmarshalJSON method can then decode a row.
	fieldsErr error
}

// rowTrees and objectTrees cache a *tree per reflect.Type.
var rowTrees, objectTrees sync.Map

// rowTreeOf returns the tree for a struct type that is stored in the columns of a batch.
func rowTreeOf(t reflect.Type) (*tree, error) {
	if known, ok := rowTrees.Load(t); ok {
		return known.(*tree), nil
	}
	return buildTree(member{typ: t}, &rowTrees)
}

// objectTreeOf returns the tree for a struct type that is decoded from a JSON object.
func objectTreeOf(t reflect.Type) (*tree, error) {
	if known, ok := objectTrees.Load(t); ok {
		return known.(*tree), nil
	}
	return buildTree(member{typ: t, inJSON: true}, &objectTrees)
}

// scanTreeOf is like rowTreeOf, but also accepts a row type without usable fields if it has UnmarshalJSON.
func scanTreeOf(t reflect.Type) (*tree, error) {
	root, err := rowTreeOf(t)
	if err != nil && methodsOf(t).json {
		withoutFields := member{typ: t, path: pathOfRoot(t)}
		return &tree{member: withoutFields, hasUnmarshaler: true, fieldsErr: err}, nil
	}
	return root, err
}

// buildTree builds the tree for root.typ, and stores it in the cache.
func buildTree(root member, cache *sync.Map) (*tree, error) {
	t := root.typ
	if t.Kind() != reflect.Struct {
		return nil, fmt.Errorf("batch: row type %v is not a struct", t)
	}
	root.path = pathOfRoot(t)
	if err := root.addFields(t, scope{}); err != nil {
		return nil, err
	}
	built := &tree{
		member:         root,
		columns:        map[string]bool{},
		keys:           root.keyFields(nil),
		hasUnmarshaler: containsUnmarshaler(t, map[reflect.Type]bool{}),
	}
	root.addColumns(built.columns)
	cache.Store(t, built)
	return built, nil
}

// pathOfRoot returns the name of a row type in error messages, which is "struct" for an anonymous type.
func pathOfRoot(t reflect.Type) string { return cmp.Or(t.Name(), "struct") }

// addColumns adds the columns of the member, and of those within it, to a set.
func (m *member) addColumns(dst map[string]bool) {
	dst[m.column] = true
	for _, field := range m.members {
		field.addColumns(dst)
	}
}
