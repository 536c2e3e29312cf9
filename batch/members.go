package batch

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"sync"
)

// member is a struct of the program, or one of its fields. Scan and FromStructs walk the same tree of
// members, so they agree on the names of columns.
type member struct {
	typ     reflect.Type
	index   int      // in the struct that has it
	path    string   // in Go, as in Review.Author.Name
	column  string   // as in author.name; "" for the row itself and for an embedded struct
	members []member // the fields of a struct, also behind a pointer or in a slice

	name            string // of the field
	tag             reflect.StructTag
	omitsEmpty      bool // whether its writer makes a null of the zero value
	isQuoted        bool // whether it has the option string of encoding/json
	isJSONInParquet bool // whether it has the option json of parquet-go
	scale           int  // how many digits of the integer follow the point, if its tag says decimal
	inJSON          bool // whether the tree is for JSON objects, where only the tag json leaves a field out
}

// tree is the member for a whole row, or for a whole JSON object.
type tree struct {
	member
	columns map[string]bool
	keys    []keyField
	finders sync.Pool // that earlier batches have used

	hasUnmarshaler bool  // whether the format may change what Scan does
	fieldsErr      error // why only the row's own UnmarshalJSON can read it, or nil
}

// These have the *tree for each reflect.Type.
var rowTrees, objectTrees sync.Map

// treeOf returns the tree for structs of the type t.
func treeOf(t reflect.Type, inJSON bool) (*tree, error) {
	trees := &rowTrees
	if inJSON {
		trees = &objectTrees
	}
	if known, ok := trees.Load(t); ok {
		return known.(*tree), nil
	}
	if t.Kind() != reflect.Struct {
		return nil, fmt.Errorf("batch: row type %v is not a struct", t)
	}
	root := &tree{member: member{typ: t, path: cmp.Or(t.Name(), "struct"), inJSON: inJSON}, columns: map[string]bool{}}
	if err := root.addFields(t, "", nil, []reflect.Type{t}); err != nil {
		return nil, err
	}
	root.addColumns(root.columns)
	root.keys = root.keyFields(nil, false)
	root.hasUnmarshaler = containsUnmarshaler(t, map[reflect.Type]bool{})
	trees.Store(t, root)
	return root, nil
}

// scanTreeOf returns the tree for the rows of Scan. A type with UnmarshalJSON needs no fields.
func scanTreeOf(t reflect.Type) (*tree, error) {
	root, err := treeOf(t, false)
	if err != nil && methodsOf(t).json {
		return &tree{member: member{typ: t, path: cmp.Or(t.Name(), "struct")}, hasUnmarshaler: true, fieldsErr: err}, nil
	}
	return root, err
}

// addFields adds the fields of the struct t, whose columns begin with prefix. hidden has the columns that
// belong to the structs that embed it. enclosing has t and the structs around it, which ends a recursive type.
func (m *member) addFields(t reflect.Type, prefix string, hidden []string, enclosing []reflect.Type) error {
	taken := slices.Clone(hidden)
	for f := range t.Fields() {
		tag := cmp.Or(f.Tag.Get("json"), f.Tag.Get("parquet"), f.Tag.Get("csv"))
		if m.inJSON {
			tag = f.Tag.Get("json")
		}
		embedded := f.Anonymous && hasFields(indirect(f.Type)) && !slices.Contains(enclosing, indirect(f.Type))
		if tag == "-" || !f.IsExported() && !embedded {
			continue
		}
		field := member{typ: f.Type, index: f.Index[0], path: m.path + "." + f.Name, name: f.Name, tag: f.Tag, inJSON: m.inJSON}
		field.readOptions()
		if !f.IsExported() && f.Type.Kind() == reflect.Pointer {
			return fmt.Errorf("batch: cannot set field %s: embedded pointer to an unexported struct; export the struct type or embed it by value", field.path)
		}
		if name := nameIn(f.Tag, "json"); name != "" || !embedded {
			field.column = prefix + cmp.Or(name, nameIn(f.Tag, "parquet"), nameIn(f.Tag, "csv"), f.Name)
			taken = append(taken, field.column)
		}
		if !slices.Contains(hidden, field.column) {
			m.members = append(m.members, field)
		}
	}
	if len(m.members) == 0 && (m.column != "" && !mayLackFields(t) || len(enclosing) == 1) {
		return fmt.Errorf("batch: %s has no exported fields", m.path)
	}
	for i := range m.members {
		field := &m.members[i]
		inner := indirect(field.typ)
		if inner.Kind() == reflect.Slice && !hasEncoding(inner) {
			inner = inner.Elem()
		}
		if !hasFields(inner) || slices.Contains(enclosing, inner) || m.inJSON && field.column != "" {
			continue
		}
		var err error
		if field.column == "" {
			err = field.addFields(inner, prefix, taken, append(enclosing, inner))
		} else {
			err = field.addFields(inner, field.column+".", nil, append(enclosing, inner))
		}
		if err != nil {
			return err
		}
	}
	// An embedded struct may have no columns, as a sync.Mutex has none.
	m.members = slices.DeleteFunc(m.members, func(f member) bool { return f.column == "" && len(f.members) == 0 })
	return nil
}

// addColumns adds the columns of the member, and of those within it, to a set.
func (m *member) addColumns(to map[string]bool) {
	to[m.column] = true
	for _, field := range m.members {
		field.addColumns(to)
	}
}

// fail returns the error for a value of the member in one sample.
func (m *member) fail(sample int, err error) error {
	return &SampleError{sample, fmt.Errorf("batch: field %s: %w", m.path, err)}
}
