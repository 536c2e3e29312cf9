package batch

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"sync"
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
	inJSON          bool // the member is decoded from a JSON object instead of from columns
}

// isFlattened reports whether the member is the root or an embedded struct, and so adds no part to column names.
func (m *member) isFlattened() bool { return m.column == "" }

// A tree is the root member of a struct type, with information that is computed once per type.
type tree struct {
	member
	columns map[string]bool // the column names of all members
	keys    []keyField      // the fields, flattened for decoding JSON objects
	finders sync.Pool       // caches the field-to-column matches (*finder) of earlier batches

	hasUnmarshaler bool // some type in the tree has an Unmarshal method, so the file format matters

	// fieldsErr is normally nil. It is set if only the type's UnmarshalJSON method can decode a row, and
	// says why the fields cannot be used, for example because none is exported.
	fieldsErr error
}

// rowTrees and objectTrees cache a *tree per reflect.Type, for batch rows and JSON objects respectively.
var rowTrees, objectTrees sync.Map

// The values for the inJSON argument of treeOf.
const (
	forBatchRows   = false
	forJSONObjects = true
)

// treeOf returns the tree for struct type t. inJSON selects the tree for decoding JSON objects.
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

// scanTreeOf is like treeOf, but also accepts a row type without usable fields if it has UnmarshalJSON.
func scanTreeOf(t reflect.Type) (*tree, error) {
	root, err := treeOf(t, forBatchRows)
	if err != nil && methodsOf(t).json {
		return &tree{member: member{typ: t, path: cmp.Or(t.Name(), "struct")}, hasUnmarshaler: true, fieldsErr: err}, nil
	}
	return root, err
}

// addFields recursively adds the fields of struct type t to m. Their column names start with prefix.
// enclosing lists t and the structs that contain it, to stop at recursive types.
//
// outerNames is nil unless t is embedded. It then lists the column names that the outer structs use.
// As in Go, an outer field shadows an embedded one: in struct{ Base; ID int }, Base.ID is skipped.
func (m *member) addFields(t reflect.Type, prefix string, outerNames []string, enclosing []reflect.Type) error {
	taken, err := m.addDirectFields(t, prefix, outerNames, enclosing)
	if err != nil {
		return err
	}
	// The root must have fields. An inner struct may be empty if it is embedded, or if Scan can set it through a method.
	isRoot := len(enclosing) == 1
	mayBeEmpty := !isRoot && (m.isFlattened() || scansWithoutFields(t))
	if len(m.members) == 0 && !mayBeEmpty {
		return fmt.Errorf("batch: %s has no exported fields", m.path)
	}
	return m.addNestedFields(prefix, taken, enclosing)
}

// addDirectFields is the first step of addFields. It adds one member for each usable field of t,
// and returns the column names now in use: outerNames, plus the names of these fields.
func (m *member) addDirectFields(t reflect.Type, prefix string, outerNames []string, enclosing []reflect.Type) ([]string, error) {
	taken := slices.Clone(outerNames)
	for f := range t.Fields() {
		isRecursive := slices.Contains(enclosing, indirect(f.Type))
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
		flattened := embedded && jsonName == "" // a json name turns an embedded struct into an ordinary field
		if !flattened {
			field.column = prefix + cmp.Or(jsonName, tagName(f.Tag, "parquet"), tagName(f.Tag, "csv"), f.Name)
			taken = append(taken, field.column)
		}
		if !slices.Contains(outerNames, field.column) {
			m.members = append(m.members, field)
		}
	}
	return taken, nil
}

// skipsField reports whether a field of m is tagged "-". In a JSON object, only the json tag counts.
// Elsewhere, the first tag that is set decides.
func (m *member) skipsField(tag reflect.StructTag) bool {
	if m.inJSON {
		return tag.Get("json") == "-"
	}
	return cmp.Or(tag.Get("json"), tag.Get("parquet"), tag.Get("csv")) == "-"
}

// addNestedFields is the second step of addFields. It descends into the members that are structs themselves.
// taken lists the column names in use at m's level. It becomes the outerNames of each struct that m embeds.
func (m *member) addNestedFields(prefix string, taken []string, enclosing []reflect.Type) error {
	for i := range m.members {
		field := &m.members[i]
		inner := indirect(field.typ)
		if inner.Kind() == reflect.Slice && !hasOwnEncoding(inner) {
			inner = inner.Elem()
		}
		if m.inJSON && !field.isFlattened() {
			continue // a nested JSON object gets its own tree when it is parsed
		}
		if !isPlainStruct(inner) || slices.Contains(enclosing, inner) {
			continue
		}
		var err error
		if field.isFlattened() {
			err = field.addFields(inner, prefix, taken, append(enclosing, inner))
		} else {
			err = field.addFields(inner, field.column+".", nil, append(enclosing, inner))
		}
		if err != nil {
			return err
		}
	}
	// Drop embedded structs that contribute no columns, such as sync.Mutex.
	m.members = slices.DeleteFunc(m.members, func(f member) bool { return f.isFlattened() && len(f.members) == 0 })
	return nil
}

// addColumns adds the columns of the member, and of those within it, to a set.
func (m *member) addColumns(dst map[string]bool) {
	dst[m.column] = true
	for _, field := range m.members {
		field.addColumns(dst)
	}
}

// sampleError wraps err with the sample index and the member's path.
func (m *member) sampleError(sample int, err error) error {
	return &SampleError{sample, fmt.Errorf("batch: field %s: %w", m.path, err)}
}
