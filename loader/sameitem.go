package loader

import (
	"math"
	"reflect"
)

// refCounted is a reference-counted input item, which Map retains while it is in use.
type refCounted interface {
	Retain()
	Release()
}

// isSameItem reports whether a user's map function returned its input unchanged, in which case the item must be
// released only once. It avoids the == operator because an item may contain a slice or a NaN.
func isSameItem(item, result any) bool {
	return isShallowCopy(reflect.ValueOf(item), reflect.ValueOf(result))
}

// isShallowCopy reports whether b is a shallow copy of a. Slices, maps and functions are compared by address.
func isShallowCopy(a, b reflect.Value) bool {
	if !a.IsValid() || !b.IsValid() {
		return a.IsValid() == b.IsValid()
	}
	if a.Type() != b.Type() {
		return false
	}
	switch a.Kind() {
	case reflect.Struct:
		for i := range a.NumField() {
			if !isShallowCopy(a.Field(i), b.Field(i)) {
				return false
			}
		}
		return true
	case reflect.Array:
		for i := range a.Len() {
			if !isShallowCopy(a.Index(i), b.Index(i)) {
				return false
			}
		}
		return true
	case reflect.Interface:
		return isShallowCopy(a.Elem(), b.Elem())
	case reflect.Slice:
		return a.Pointer() == b.Pointer() && a.Len() == b.Len()
	case reflect.Map, reflect.Func:
		return a.Pointer() == b.Pointer()
	case reflect.Float32, reflect.Float64:
		return math.Float64bits(a.Float()) == math.Float64bits(b.Float())
	}
	return a.Equal(b)
}
