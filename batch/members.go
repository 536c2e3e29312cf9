package batch

import (
	"cmp"
	"encoding"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"
	"unsafe"
)

// member is a struct of the program, or one of its fields. Scan and FromStructs walk the same tree of
// members, so they agree on the names of columns.
type member struct {
	typ     reflect.Type
	index   int      // in the struct that has it
	path    string   // in Go, as in Review.Author.Name
	column  string   // as in author.name; "" for the row itself and for an embedded struct
	members []member // the fields of a struct, also behind a pointer or in a slice
}

// trees has the member for each reflect.Type of rows.
var trees sync.Map

// treeOf returns the member for rows of the type t.
func treeOf(t reflect.Type) (member, error) {
	if tree, ok := trees.Load(t); ok {
		return tree.(member), nil
	}
	if t.Kind() != reflect.Struct {
		return member{}, fmt.Errorf("batch: rows of type %v aren't structs", t)
	}
	tree := member{typ: t, path: cmp.Or(t.Name(), "struct")}
	if err := tree.addFields(t, "", nil, []reflect.Type{t}); err != nil {
		return member{}, err
	}
	trees.Store(t, tree)
	return tree, nil
}

// addFields adds the fields of the struct t, whose columns begin with prefix. hidden has the columns that
// belong to the structs that embed it. enclosing has t and the structs around it, which ends a recursive type.
func (m *member) addFields(t reflect.Type, prefix string, hidden []string, enclosing []reflect.Type) error {
	taken := slices.Clone(hidden)
	for f := range t.Fields() {
		tag := cmp.Or(f.Tag.Get("json"), f.Tag.Get("parquet"), f.Tag.Get("csv"))
		embedded := f.Anonymous && hasFields(indirect(f.Type)) && !slices.Contains(enclosing, indirect(f.Type))
		if tag == "-" || !f.IsExported() && !embedded {
			continue
		}
		field := member{typ: f.Type, index: f.Index[0], path: m.path + "." + f.Name}
		if !f.IsExported() && f.Type.Kind() == reflect.Pointer {
			return fmt.Errorf("batch: field %s is a pointer that can't be set: export its type, or embed the struct itself", field.path)
		}
		if name := nameIn(f, "json"); name != "" || !embedded {
			field.column = prefix + cmp.Or(name, nameIn(f, "parquet"), nameIn(f, "csv"), f.Name)
			taken = append(taken, field.column)
		}
		if !slices.Contains(hidden, field.column) {
			m.members = append(m.members, field)
		}
	}
	if len(m.members) == 0 && (m.column != "" || len(enclosing) == 1) {
		return fmt.Errorf("batch: %s has no exported fields", m.path)
	}
	for i := range m.members {
		field := &m.members[i]
		inner := indirect(field.typ)
		if inner.Kind() == reflect.Slice && !hasEncoding(inner) {
			inner = inner.Elem()
		}
		if !hasFields(inner) || slices.Contains(enclosing, inner) {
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

// hasColumn reports whether the member, or one within it, has a column of exactly this name.
func (m member) hasColumn(name string) bool {
	return m.column == name || slices.ContainsFunc(m.members, func(field member) bool { return field.hasColumn(name) })
}

// nameIn returns the name that one tag gives a field, or "".
func nameIn(f reflect.StructField, tag string) string {
	name, _, _ := strings.Cut(f.Tag.Get(tag), ",")
	return name
}

// fail returns the error for a value of the member in one sample.
func (m member) fail(sample int, err error) error {
	return &SampleError{sample, fmt.Errorf("batch: field %s: %w", m.path, err)}
}

// indirect returns the type that t points to, or t if it is no pointer.
func indirect(t reflect.Type) reflect.Type {
	if t.Kind() == reflect.Pointer {
		return t.Elem()
	}
	return t
}

// hasFields reports whether t is a struct whose fields have their own columns.
func hasFields(t reflect.Type) bool { return t.Kind() == reflect.Struct && !hasEncoding(t) }

// parsesText reports whether t reads itself from text, as time.Time does.
func parsesText(t reflect.Type) bool {
	return reflect.PointerTo(t).Implements(reflect.TypeFor[encoding.TextUnmarshaler]())
}

// hasEncoding reports whether t is stored as text or JSON, regardless of its reflect.Kind. A time.Duration is, because
// a batch doesn't know in which unit the integers of a file count.
func hasEncoding(t reflect.Type) bool {
	return parsesText(t) || t == reflect.TypeFor[time.Duration]() || reflect.PointerTo(t).Implements(reflect.TypeFor[json.Unmarshaler]())
}

// numberTypes has the Type that stores a kind of Go values, or 0.
var numberTypes = [reflect.UnsafePointer + 1]Type{
	reflect.Int8: Int8, reflect.Int16: Int16, reflect.Int32: Int32, reflect.Int64: Int64, reflect.Int: Int64,
	reflect.Uint8: Uint8, reflect.Uint16: Uint16, reflect.Uint32: Uint32, reflect.Uint64: Uint64, reflect.Uint: Uint64,
	reflect.Float32: Float32, reflect.Float64: Float64, reflect.Bool: Uint8,
}

// tensorOf returns the kind of numbers or booleans in t, and the lengths of the arrays around them, with -1 for
// a slice. For any other type, the kind is reflect.Invalid.
func tensorOf(t reflect.Type) (kind reflect.Kind, shape []int) {
	const most = 32 // dimensions of a shard's column; it also ends a recursive type
	for ; !hasEncoding(indirect(t)) && len(shape) <= most; t = t.Elem() {
		switch {
		case t.Kind() == reflect.Pointer && shape == nil: // a column has no place for a second null
			return reflect.Invalid, nil
		case t.Kind() == reflect.Pointer && t.Elem().Kind() == reflect.Uint8 && slices.Equal(shape, []int{-1}): // nor have bytes for any
			return reflect.Invalid, nil
		case numberTypes[indirect(t).Kind()] != 0:
			return indirect(t).Kind(), shape
		case t.Kind() == reflect.Slice:
			shape = append(shape, -1)
		case t.Kind() == reflect.Array && t.Len() > 0:
			shape = append(shape, t.Len())
		default:
			return reflect.Invalid, nil
		}
	}
	return reflect.Invalid, nil
}

// memoryOf returns the bytes of an addressable number, or of a slice or array of numbers, if they are
// laid out as in a column of the type t. Otherwise it returns nil.
func memoryOf(v reflect.Value, t Type) []byte {
	n := 1
	if isList(v) && v.Len() > 0 {
		n = v.Len()
		v = v.Index(0)
	}
	if numberTypes[v.Kind()] != t || v.Kind() == reflect.Bool || int(v.Type().Size()) != t.Size() {
		return nil
	}
	return unsafe.Slice((*byte)(unsafe.Pointer(v.UnsafeAddr())), n*t.Size())
}

func isList(v reflect.Value) bool { return v.Kind() == reflect.Slice || v.Kind() == reflect.Array }
