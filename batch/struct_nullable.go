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

// nullText returns the text encoding of null for a nullable type such as uuid.NullUUID, whose zero value marshals to
// JSON null. ok is false if t is not nullable in this way or cannot be encoded as text.
func nullText(t reflect.Type) (text []byte, ok bool) {
	zero := reflect.New(t).Elem()
	if !unmarshalersOf(t).json || !marshalsToNull(zero) {
		return nil, false
	}
	defer func() { _ = recover() }() // as in marshalsToNull
	text, err := encodeText(zero)
	return text, err == nil
}

// setTextOrNull decodes text into dst. If decoding fails, but text is how dst's type encodes null, it sets dst to zero
// instead. This supports types such as uuid.NullUUID, which cannot parse the null text that they produce.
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

// tryUnmarshalNull calls dst.UnmarshalJSON("null") and reports whether dst then marshals back to null. The check is
// needed because most unmarshalers ignore null, which would silently turn it into a zero value.
func tryUnmarshalNull(dst reflect.Value) bool {
	hasBothMethods := unmarshalersOf(dst.Type()).json && reflect.PointerTo(dst.Type()).Implements(jsonMarshalerType)
	return hasBothMethods && unmarshal(dst, "null") == nil && marshalsToNull(dst)
}
