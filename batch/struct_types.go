package batch

import (
	"reflect"
	"slices"
	"time"
	"unsafe"
)

// This file contains the reflection helpers that Scan and FromStructs use to classify Go types.
// A "list" is a slice or an array. A type has a "custom encoding" if it is stored as text or JSON regardless of its
// reflect.Kind, like time.Time and net.IP (see hasCustomEncoding).

// maxDimensions is the maximum number of dimensions of a column. It also bounds loops over recursive types.
const maxDimensions = 32

var (
	stringType   = reflect.TypeFor[string]()
	timeType     = reflect.TypeFor[time.Time]()
	durationType = reflect.TypeFor[time.Duration]()
)

// indirect returns the type that t points to, or t if it is not a pointer.
func indirect(t reflect.Type) reflect.Type {
	if t.Kind() == reflect.Pointer {
		return t.Elem()
	}
	return t
}

func canBeNil(t reflect.Type) bool {
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Map, reflect.Interface:
		return true
	}
	return false
}

func isList(v reflect.Value) bool { return v.Kind() == reflect.Slice || v.Kind() == reflect.Array }

func isListType(t reflect.Type) bool { return t.Kind() == reflect.Slice || t.Kind() == reflect.Array }

func isByteList(t reflect.Type) bool { return isListType(t) && t.Elem().Kind() == reflect.Uint8 }

// isPlainStruct reports whether t is a struct type without an UnmarshalText or UnmarshalJSON method.
func isPlainStruct(t reflect.Type) bool { return t.Kind() == reflect.Struct && !hasCustomEncoding(t) }

// innermostElem unwraps pointers, slices and arrays to find the element type of t and its nesting depth. For example,
// it returns int and 2 for [][]*int. Types with a custom encoding, such as net.IP, are not unwrapped.
func innermostElem(t reflect.Type) (item reflect.Type, depth int) {
	for range 2 * maxDimensions { // each dimension may have a list and a pointer
		switch {
		case t.Kind() == reflect.Pointer: // adds no dimension
		case isListType(t) && !hasCustomEncoding(t):
			depth++
		default:
			return t, depth
		}
		t = t.Elem()
	}
	return t, depth
}

// numberTypes maps the reflect.Kind of a number or bool to the column Type that stores it. Other kinds map to 0.
// The array has an entry for every Kind, of which UnsafePointer is the last.
var numberTypes = [reflect.UnsafePointer + 1]Type{
	reflect.Int8: Int8, reflect.Int16: Int16, reflect.Int32: Int32, reflect.Int64: Int64, reflect.Int: Int64,
	reflect.Uint8: Uint8, reflect.Uint16: Uint16, reflect.Uint32: Uint32, reflect.Uint64: Uint64, reflect.Uint: Uint64,
	reflect.Float32: Float32, reflect.Float64: Float64, reflect.Bool: Uint8,
}

// tensorKindAndShape returns the element kind and shape of t, if t is a number, a bool or nested slices or arrays of
// them. A slice has dimension -1, so the shape of [][3]int is [-1 3]. For other types, kind is reflect.Invalid. For a
// nullable field of type *T, the caller must pass T.
func tensorKindAndShape(t reflect.Type) (kind reflect.Kind, shape []int) {
	for len(shape) <= maxDimensions { // each iteration removes one level of list
		if hasCustomEncoding(indirect(t)) { // stored as text or JSON
			return reflect.Invalid, nil
		}
		isOutermost := shape == nil
		isPointer := t.Kind() == reflect.Pointer
		isBytePointer := isPointer && t.Elem().Kind() == reflect.Uint8
		switch {
		case isPointer && isOutermost: // the field is a **T, but a column has only one level of nulls
			return reflect.Invalid, nil
		case isBytePointer && slices.Equal(shape, []int{-1}): // []*byte: a byte string cannot store a nil element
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
		t = t.Elem()
	}
	return reflect.Invalid, nil
}

// rawBytes returns a byte slice that aliases v, which must be an addressable number or a slice or array of numbers. It
// returns nil if those numbers are not represented in memory as columnType, and so cannot be copied directly.
func rawBytes(v reflect.Value, columnType Type) []byte {
	first, count := v, 1
	if isList(v) && v.Len() > 0 {
		first, count = v.Index(0), v.Len()
	}
	if numberTypes[first.Kind()] != columnType {
		return nil
	}
	if first.Kind() == reflect.Bool { // stored as Uint8, but a Go bool must never hold a byte above 1
		return nil
	}
	if int(first.Type().Size()) != columnType.Size() { // an int is stored as Int64, but may be smaller
		return nil
	}
	return unsafe.Slice((*byte)(unsafe.Pointer(first.UnsafeAddr())), count*columnType.Size())
}
