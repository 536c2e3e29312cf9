package batch

import "fmt"

// Type is the type of a column's values.
type Type uint8

// The types of values. They are stored in the byte order of the machine.
const (
	Int8 Type = iota + 1
	Int16
	Int32
	Int64
	Uint8
	Uint16
	Uint32
	Uint64
	Float16
	Float32
	Float64
)

// BFloat16 is the upper half of a float32. Decoded images can have this type, but
// shards cannot store it.
const BFloat16 Type = 16

var types = [...]struct {
	name string
	size int
}{
	Int8: {"int8", 1}, Int16: {"int16", 2}, Int32: {"int32", 4}, Int64: {"int64", 8},
	Uint8: {"uint8", 1}, Uint16: {"uint16", 2}, Uint32: {"uint32", 4}, Uint64: {"uint64", 8},
	Float16: {"float16", 2}, Float32: {"float32", 4}, Float64: {"float64", 8},
	BFloat16: {"bfloat16", 2},
}

// Size returns the size of a value in bytes, or 0 if t is invalid.
func (t Type) Size() int {
	if int(t) >= len(types) {
		return 0
	}
	return types[t].size
}

// String returns the name of the type, such as "uint8" or "float32", following Go, Arrow and NumPy.
func (t Type) String() string {
	if t.Size() == 0 {
		return fmt.Sprintf("Type(%d)", uint8(t))
	}
	return types[t].name
}

// MarshalText returns the name of the type.
func (t Type) MarshalText() ([]byte, error) {
	if t.Size() == 0 {
		return nil, fmt.Errorf("batch: invalid data type %v", t)
	}
	return []byte(types[t].name), nil
}

// UnmarshalText sets t to the type with the given name.
func (t *Type) UnmarshalText(text []byte) error {
	for k := range types {
		if types[k].size > 0 && types[k].name == string(text) {
			*t = Type(k)
			return nil
		}
	}
	return fmt.Errorf("batch: unknown data type %q", text)
}

// Element is the set of Go types that a column can store. Go has no float16 or bfloat16: view such columns as
// uint16.
type Element interface {
	int8 | int16 | int32 | int64 | uint8 | uint16 | uint32 | uint64 | float32 | float64
}

// TypeOf returns the Type of T.
func TypeOf[T Element]() Type { return typeOf[T]() }

// typeOf returns the column type that corresponds to the Go type T. Unlike TypeOf, it does not constrain T, so the
// caller must ensure that T is a fixed-size numeric type.
func typeOf[T any]() Type {
	var zero T
	switch any(zero).(type) {
	case int8:
		return Int8
	case int16:
		return Int16
	case int32:
		return Int32
	case int64:
		return Int64
	case uint8:
		return Uint8
	case uint16:
		return Uint16
	case uint32:
		return Uint32
	case uint64:
		return Uint64
	case float32:
		return Float32
	}
	return Float64
}
