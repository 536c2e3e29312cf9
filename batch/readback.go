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

// This file keeps FromStructs from storing a value that Scan would change. The type alone doesn't tell: an Unmarshal
// method without a Marshal method may convert its input, or merely validate it. So such values are decoded and compared.

// A roundTripChecker checks the encoded values of one field. Its zero value checks nothing.
type roundTripChecker struct {
	kind          string       // the result of newColumnForField
	unmarshalOnly reflect.Type // a type in the field for which lacksMarshaler is true, or nil
	isOpaque      bool         // such a type has unexported fields, so equal JSON does not imply equal values

	marshalOnly reflect.Type // a type in a JSON field for which lacksUnmarshaler is true, or nil

	isNullable bool   // the field is stored as text, and its zero value stands for null
	nullText   []byte // the text of that value
}

// newRoundTripChecker returns the checks for values of type t in a column of the given kind.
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

// lacksMarshaler reports whether encoding/json decodes t with an Unmarshal method, but finds no matching Marshal
// method. It looks for that method on receiver, which is t or a pointer to t.
func lacksMarshaler(t, receiver reflect.Type) bool {
	if unmarshalersOf(t).json {
		return !receiver.Implements(jsonMarshalerType)
	}
	return hasUnmarshalText(t) && !receiver.Implements(textMarshalerType)
}

// lacksUnmarshaler reports whether t has MarshalJSON or MarshalText, but neither Unmarshal method.
func lacksUnmarshaler(t reflect.Type) bool {
	pointer := reflect.PointerTo(t)
	marshals := pointer.Implements(jsonMarshalerType) || pointer.Implements(textMarshalerType)
	return marshals && !hasCustomEncoding(t)
}

// warnedTypes is the set of types that warnIfLossy has warned about.
var warnedTypes sync.Map

// warnIfLossy warns, once per type, if Scan would not decode data as v.
// This is not an error, because a program may write the column only for other readers.
func (r roundTripChecker) warnIfLossy(original reflect.Value, encoded []byte) {
	if _, warned := warnedTypes.Load(r.marshalOnly); warned {
		return
	}
	decoded := reflect.New(original.Type()).Elem()
	if new(jsonParser).parse(decoded, string(encoded)) == nil && deepEqual(original, decoded, maxComparedDepth) {
		return
	}
	if _, warned := warnedTypes.LoadOrStore(r.marshalOnly, true); !warned {
		slog.Warn(fmt.Sprintf("batch: Scan would change or reject a %v that FromStructs stored, because type %v has MarshalJSON "+
			"or MarshalText, but no matching Unmarshal method; add that method if you scan this column", original.Type(), r.marshalOnly))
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

// check fails if Scan would not decode data as v. If v can only be stored as a null row, it sets needsNull.
func (r roundTripChecker) check(original reflect.Value, encoded []byte) (needsNull bool, err error) {
	if r.marshalOnly != nil {
		r.warnIfLossy(original, encoded)
	}
	looksNull := r.isNullable && bytes.Equal(encoded, r.nullText)
	if r.unmarshalOnly == nil && !looksNull {
		return false, nil
	}
	decoded := reflect.New(original.Type()).Elem()
	if r.kind == "json" {
		err = new(jsonParser).parse(decoded, string(encoded))
	} else {
		err = setTextOrNull(decoded, string(encoded))
	}
	if looksNull {
		wasNull, isNull := marshalsToNull(original), marshalsToNull(decoded)
		if isNull && !wasNull {
			return false, fmt.Errorf("Scan would read the value %q as null, because type %v has the same text for both; "+
				"use a pointer, such as *string, instead", encoded, original.Type())
		}
		return wasNull && !isNull, nil
	}
	if err == nil && r.isUnchanged(original, decoded, encoded) {
		return false, nil
	}
	method, outcome := "Text", fmt.Sprintf("change the value %.80q", encoded)
	if r.kind == "json" && unmarshalersOf(r.unmarshalOnly).json {
		method = "JSON"
	}
	if err != nil {
		outcome = fmt.Sprintf("fail on the value %.80q (%v)", encoded, err)
	}
	return false, fmt.Errorf("Scan would %s, because type %v is decoded with Unmarshal%s, but not encoded with Marshal%[3]s; "+
		"add Marshal%[3]s with a value receiver, or use a type without Unmarshal%[3]s", outcome, r.unmarshalOnly, method)
}

// isUnchanged reports whether back, which was decoded from data, has the value v.
func (r roundTripChecker) isUnchanged(original, decoded reflect.Value, encoded []byte) bool {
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
