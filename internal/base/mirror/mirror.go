// Package mirror converts between a public struct and the internal struct that mirrors it. The internal one has the
// same fields, and may have more.
package mirror

import (
	"fmt"
	"reflect"
)

// To returns a T with the values of from, matching exported fields by name. It converts nested structs, slices and
// maps too, but shares those that already have the right type.
//
// To panics unless one struct has all the exported fields of the other, so that a new option cannot be silently ignored.
func To[T any](from any) T {
	var to T
	assign(reflect.ValueOf(&to).Elem(), reflect.ValueOf(from))
	return to
}

// assign stores from in to, which must be zero.
func assign(to, from reflect.Value) {
	switch {
	case from.Type() == to.Type():
		to.Set(from)
	case from.Kind() == reflect.Struct && !from.CanConvert(to.Type()):
		assignFields(to, from)
	case from.IsZero():
	case from.Kind() == reflect.Slice:
		to.Set(reflect.MakeSlice(to.Type(), from.Len(), from.Len()))
		for i := range from.Len() {
			assign(to.Index(i), from.Index(i))
		}
	case from.Kind() == reflect.Map:
		to.Set(reflect.MakeMapWithSize(to.Type(), from.Len()))
		for key, value := range from.Seq2() {
			element := reflect.New(to.Type().Elem()).Elem()
			assign(element, value)
			to.SetMapIndex(key, element)
		}
	default:
		to.Set(from.Convert(to.Type()))
	}
}

func assignFields(to, from reflect.Value) {
	targets := map[string]reflect.Value{}
	for field, value := range to.Fields() {
		if field.IsExported() {
			targets[field.Name] = value
		}
	}
	unmatched := ""
	for field, value := range from.Fields() {
		if target, ok := targets[field.Name]; ok {
			assign(target, value)
			delete(targets, field.Name)
		} else if field.IsExported() {
			unmatched = field.Name
		}
	}
	if unmatched != "" && len(targets) > 0 {
		panic(fmt.Sprintf("mirror: %v has the field %s, but %v does not; add it there", from.Type(), unmatched, to.Type()))
	}
}
