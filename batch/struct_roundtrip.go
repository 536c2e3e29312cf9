package batch

import (
	"bytes"
	"encoding"
	"encoding/json"
	"fmt"
	"log/slog"
	"reflect"
	"sync"
)

// This file keeps FromStructs from storing a value that Scan would decode differently. The type alone does not reveal
// this: an unmarshal method without a matching marshal method may convert its input or merely validate it. Values of
// these types are therefore decoded again and compared with the original.

// A roundTripChecker verifies that the encoded values of a struct field decode to the original values. The zero value
// performs no checks.
type roundTripChecker struct {
	kind          string       // the column's logical type, such as "string" or "json"
	unmarshalOnly reflect.Type // a type within the field that has an unmarshaler but no marshaler, or nil
	isOpaque      bool         // unmarshalOnly has unexported fields, so equal JSON does not imply equal values

	marshalOnly reflect.Type // a type within a JSON field that has a marshaler but no unmarshaler, or nil

	isNullable bool   // the field is stored as text, and its zero value stands for null
	nullText   []byte // the text encoding of null, if isNullable
}

// newRoundTripChecker returns a checker that verifies that values of type t survive encoding and decoding. kind is the
// column's logical type; only "string" and "json" columns need checking.
func newRoundTripChecker(t reflect.Type, kind string) roundTripChecker {
	r := roundTripChecker{kind: kind}
	switch kind {
	case "string":
		if hasUnmarshalText(t) && !reflect.PointerTo(t).Implements(textMarshalerType) {
			r.unmarshalOnly = t
		}
		r.nullText, r.isNullable = nullText(t)
	case "json":
		containsType(t, map[reflect.Type]bool{}, func(inner reflect.Type) bool {
			if r.marshalOnly == nil && lacksUnmarshaler(inner) {
				r.marshalOnly = inner
			}
			receiver := reflect.PointerTo(inner)
			if inner.Kind() == reflect.Map && !hasCustomEncoding(inner) {
				inner, receiver = inner.Elem(), inner.Elem() // encoding/json cannot take the address of a map's value
			}
			if lacksMarshaler(inner, receiver) {
				r.unmarshalOnly, r.isOpaque = inner, hasUnexportedField(inner)
			}
			return r.isOpaque
		})
	}
	return r
}

var (
	jsonMarshalerType = reflect.TypeFor[json.Marshaler]()
	textMarshalerType = reflect.TypeFor[encoding.TextMarshaler]()
)

// lacksMarshaler reports whether t has an UnmarshalJSON or UnmarshalText method without the corresponding marshal
// method. It looks for the marshal method in the method set of receiver, which is either t or a pointer to t.
func lacksMarshaler(t, receiver reflect.Type) bool {
	if unmarshalersOf(t).json {
		return !receiver.Implements(jsonMarshalerType)
	}
	return hasUnmarshalText(t) && !receiver.Implements(textMarshalerType)
}

// lacksUnmarshaler reports whether t implements MarshalJSON or MarshalText, but neither UnmarshalJSON nor
// UnmarshalText.
func lacksUnmarshaler(t reflect.Type) bool {
	pointer := reflect.PointerTo(t)
	marshals := pointer.Implements(jsonMarshalerType) || pointer.Implements(textMarshalerType)
	return marshals && !hasCustomEncoding(t)
}

// warnedTypes is the set of types that warnIfLossy has warned about.
var warnedTypes sync.Map

// warnIfLossy logs a warning, once per type, if data does not decode to the original value. A mismatch is not an error,
// because the data may be intended only for other programs.
func (r roundTripChecker) warnIfLossy(original reflect.Value, data []byte) {
	if _, warned := warnedTypes.Load(r.marshalOnly); warned {
		return
	}
	decoded := reflect.New(original.Type()).Elem()
	if new(jsonParser).parse(decoded, string(data)) == nil && deepEqual(original, decoded, maxComparedDepth) {
		return
	}
	if _, warned := warnedTypes.LoadOrStore(r.marshalOnly, true); !warned {
		slog.Warn(fmt.Sprintf("batch: Scan would change or reject a %v that FromStructs stored, because type %v has MarshalJSON "+
			"or MarshalText, but no matching Unmarshal method; add that method if you scan this column",
			original.Type(), r.marshalOnly))
	}
}

func hasUnexportedField(t reflect.Type) bool {
	if t.Kind() != reflect.Struct {
		return false
	}
	for f := range t.Fields() {
		if !f.IsExported() {
			return true
		}
	}
	return false
}

// check returns an error if the field's custom unmarshaler would not decode data back to the original value. A null
// that would decode as non-null is not an error; instead, needsNull is true, and the caller must mark the row as null.
func (r roundTripChecker) check(original reflect.Value, data []byte) (needsNull bool, err error) {
	if r.marshalOnly != nil {
		r.warnIfLossy(original, data)
	}
	looksNull := r.isNullable && bytes.Equal(data, r.nullText)
	if r.unmarshalOnly == nil && !looksNull {
		return false, nil
	}
	decoded := reflect.New(original.Type()).Elem()
	if r.kind == "json" {
		err = new(jsonParser).parse(decoded, string(data))
	} else {
		err = setTextOrNull(decoded, string(data))
	}
	if looksNull {
		wasNull, isNull := marshalsToNull(original), marshalsToNull(decoded)
		if isNull && !wasNull {
			return false, fmt.Errorf("Scan would read the value %q as null, because type %v has the same text for both; "+
				"use a pointer, such as *string, instead", data, original.Type())
		}
		return wasNull && !isNull, nil
	}
	if err == nil && r.isEquivalent(original, decoded, data) {
		return false, nil
	}
	method, outcome := "Text", fmt.Sprintf("change the value %.80q", data)
	if r.kind == "json" && unmarshalersOf(r.unmarshalOnly).json {
		method = "JSON"
	}
	if err != nil {
		outcome = fmt.Sprintf("fail on the value %.80q (%v)", data, err)
	}
	return false, fmt.Errorf("Scan would %s, because type %v is decoded with Unmarshal%s, but not encoded with Marshal%[3]s; "+
		"add Marshal%[3]s with a value receiver, or use a type without Unmarshal%[3]s", outcome, r.unmarshalOnly, method)
}

// isEquivalent reports whether the decoded value matches the original. For JSON columns, it is usually enough that both
// marshal to the same encoded bytes, which tolerates harmless changes such as an int becoming a json.Number.
func (r roundTripChecker) isEquivalent(original, decoded reflect.Value, encoded []byte) bool {
	if deepEqual(original, decoded, maxComparedDepth) {
		return true
	}
	if r.kind != "json" || r.isOpaque {
		return false
	}
	// Allow the differences that JSON causes in any type, such as a json.Number for an int in an interface.
	reencoded, err := encodeJSON(decoded)
	return err == nil && bytes.Equal(reencoded, encoded)
}
