package batch

import (
	"encoding/json"
	"reflect"
)

// This file handles nullable types that cannot be nil, such as uuid.NullUUID or an Optional[T].
// They are recognized by their MarshalJSON method, which returns null.

// marshalsToNull reports whether v has a MarshalJSON method that returns null.
func marshalsToNull(v reflect.Value) bool {
	// v may be a zero value that the program never creates, such as a struct that embeds a nil pointer.
	defer func() { _ = recover() }()
	marshaler, ok := v.Addr().Interface().(json.Marshaler)
	if !ok {
		return false
	}
	text, err := marshaler.MarshalJSON()
	return err == nil && string(text) == "null"
}

// nullText returns the text that FromStructs stores for the zero value of t, if that value stands for null.
func nullText(t reflect.Type) (text []byte, ok bool) {
	zero := reflect.New(t).Elem()
	if !unmarshalersOf(t).json || !marshalsToNull(zero) {
		return nil, false
	}
	defer func() { _ = recover() }() // as in marshalsToNull
	text, err := encodeText(zero)
	return text, err == nil
}

// setTextOrNull is like setText, but also accepts the text of a null that the type's own UnmarshalText rejects.
func setTextOrNull(dst reflect.Value, text string) error {
	err := setText(dst, text)
	if err == nil {
		return nil
	}
	if null, ok := nullText(dst.Type()); !ok || string(null) != text {
		return err
	}
	dst.SetZero()
	return nil
}

// tryUnmarshalNull passes null to dst's UnmarshalJSON method, and reports whether dst then stands for null.
// Most methods ignore a null, which would turn it into an ordinary zero.
func tryUnmarshalNull(dst reflect.Value) bool {
	hasBothMethods := unmarshalersOf(dst.Type()).json && reflect.PointerTo(dst.Type()).Implements(jsonMarshalerType)
	return hasBothMethods && unmarshal(dst, "null") == nil && marshalsToNull(dst)
}
