package stablejson

import (
	"encoding"
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"unicode/utf8"
)

// contents lists the parts of a value for which encoding/json can write U+FFFD, in the order in which it writes them.
type contents struct {
	texts      []string        // the strings that contain invalid UTF-8 or U+FFFD
	marshalers []reflect.Value // the values that have a MarshalJSON method

	ancestors map[reference]bool // ends the search in a cycle of fields that encoding/json does not follow
}

// A reference identifies a pointer, a map or a slice.
type reference struct {
	typ     reflect.Type
	address uintptr
}

func contentsOf(v any) *contents {
	c := &contents{ancestors: map[reference]bool{}}
	c.visit(reflect.ValueOf(v))
	return c
}

func (c *contents) visit(v reflect.Value) {
	switch v.Kind() {
	case reflect.Invalid:
		return
	case reflect.Pointer, reflect.Map, reflect.Slice:
		r := reference{v.Type(), v.Pointer()}
		if c.ancestors[r] {
			return
		}
		c.ancestors[r] = true
		defer delete(c.ancestors, r)
	}
	switch m := methodsOf(v).(type) {
	case json.Marshaler:
		c.marshalers = append(c.marshalers, v)
	case encoding.TextMarshaler:
		c.add(marshalText(m))
	default:
		c.visitParts(v)
	}
}

// visitParts visits a value that has no marshal methods.
func (c *contents) visitParts(v reflect.Value) {
	switch v.Kind() {
	case reflect.String:
		c.add(v.String())
	case reflect.Pointer, reflect.Interface:
		c.visit(v.Elem())
	case reflect.Slice, reflect.Array:
		if isPlainNumber(v.Type().Elem()) { // a large array of numbers would take long to visit
			return
		}
		for i := range v.Len() {
			c.visit(v.Index(i))
		}
	case reflect.Map:
		keys := v.MapKeys()
		slices.SortFunc(keys, func(a, b reflect.Value) int { return strings.Compare(keyText(a), keyText(b)) })
		for _, key := range keys {
			c.add(keyText(key))
			c.visit(v.MapIndex(key))
		}
	case reflect.Struct:
		for field, value := range v.Fields() {
			embedsStruct := field.Anonymous && (value.Kind() == reflect.Struct || value.Kind() == reflect.Pointer)
			isVisible := field.IsExported() || embedsStruct
			if isVisible && field.Tag.Get("json") != "-" {
				c.visit(value)
			}
		}
	}
}

// isPlainNumber reports whether t is a numeric type without methods.
func isPlainNumber(t reflect.Type) bool {
	zero := reflect.Zero(t)
	isNumber := zero.CanInt() || zero.CanUint() || zero.CanFloat()
	return isNumber && reflect.PointerTo(t).NumMethod() == 0
}

func (c *contents) add(s string) {
	if strings.ContainsRune(s, utf8.RuneError) { // also true for invalid UTF-8
		c.texts = append(c.texts, s)
	}
}

// keyText returns the text that encoding/json writes for a map's key, or "" if the key is a number.
func keyText(key reflect.Value) string {
	key = reflect.Indirect(key)
	if !key.IsValid() {
		return ""
	}
	if key.Kind() == reflect.String { // encoding/json ignores the methods of such a key
		return key.String()
	}
	if m, ok := methodsOf(key).(encoding.TextMarshaler); ok {
		return marshalText(m)
	}
	return ""
}

func marshalText(m encoding.TextMarshaler) string {
	text, _ := m.MarshalText() // it has succeeded for encoding/json
	return string(text)
}

// methodsOf returns the value in which encoding/json looks for v's marshal methods. It returns nil for pointers and
// interfaces, whose methods are found at their elements.
func methodsOf(v reflect.Value) any {
	switch {
	case !v.CanInterface() || v.Kind() == reflect.Pointer || v.Kind() == reflect.Interface:
		return nil
	case v.CanAddr():
		return v.Addr().Interface()
	}
	return v.Interface()
}
