package batch

import (
	"bytes"
	"encoding"
	"encoding/json"
	"fmt"
	"reflect"
)

// This file keeps FromStructs from storing a value that Scan would change. The type alone doesn't tell: an Unmarshal
// method without a Marshal method may convert its input, or merely validate it. So such values are decoded and compared.

// A readBack checks the encoded values of one field. Its zero value checks nothing.
type readBack struct {
	kind     string       // the result of columnOf
	oneWay   reflect.Type // a type in the field for which lacksMarshaler is true, or nil
	isOpaque bool         // such a type has unexported fields, so equal JSON does not imply equal values

	isNullable bool   // the field is stored as text, and its zero value stands for null
	nullText   []byte // the text of that value
}

// readBackOf returns the checks for values of type t in a column of the given kind.
func readBackOf(t reflect.Type, kind string) readBack {
	r := readBack{kind: kind}
	switch kind {
	case "string":
		if hasUnmarshalText(t) && !reflect.PointerTo(t).Implements(textMarshalerType) {
			r.oneWay = t
		}
		r.nullText, r.isNullable = nullTextOf(t)
	case "json":
		containsType(t, map[reflect.Type]bool{}, func(inner reflect.Type) bool {
			receiver := reflect.PointerTo(inner)
			if inner.Kind() == reflect.Map && !hasOwnEncoding(inner) {
				inner, receiver = inner.Elem(), inner.Elem() // encoding/json cannot take the address of a map's value
			}
			if lacksMarshaler(inner, receiver) {
				r.oneWay, r.isOpaque = inner, hasUnexportedField(inner)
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

// lacksMarshaler reports whether encoding/json decodes t with a method whose counterpart receiver does not have.
func lacksMarshaler(t, receiver reflect.Type) bool {
	if methodsOf(t).json {
		return !receiver.Implements(jsonMarshalerType)
	}
	return hasUnmarshalText(t) && !receiver.Implements(textMarshalerType)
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
func (r readBack) check(v reflect.Value, data []byte) (needsNull bool, err error) {
	looksNull := r.isNullable && bytes.Equal(data, r.nullText)
	if r.oneWay == nil && !looksNull {
		return false, nil
	}
	back := reflect.New(v.Type()).Elem()
	if r.kind == "json" {
		err = new(parser).parse(back, string(data))
	} else {
		err = setTextOrNull(back, string(data))
	}
	if looksNull {
		wasNull, isNull := marshalsToNull(v), marshalsToNull(back)
		if isNull && !wasNull {
			return false, fmt.Errorf("Scan would read the value %q as null, because type %v has the same text for both; "+
				"use a pointer, such as *string, instead", data, v.Type())
		}
		return wasNull && !isNull, nil
	}
	if err == nil && r.isUnchanged(v, back, data) {
		return false, nil
	}
	method, outcome := "Text", "change the value"
	if r.kind == "json" && methodsOf(r.oneWay).json {
		method = "JSON"
	}
	if err != nil {
		outcome = fmt.Sprintf("fail (%v) on the value", err)
	}
	return false, fmt.Errorf("Scan would %s %.80q, because type %v is decoded with Unmarshal%s, but not encoded with Marshal%[4]s; "+
		"add Marshal%[4]s with a value receiver, or use a type without Unmarshal%[4]s", outcome, data, r.oneWay, method)
}

// isUnchanged reports whether back, which was decoded from data, has the value v.
func (r readBack) isUnchanged(v, back reflect.Value, data []byte) bool {
	if sameValue(v, back, maxComparedDepth) {
		return true
	}
	if r.kind != "json" || r.isOpaque {
		return false
	}
	// Allow the differences that JSON causes in any type, such as a json.Number for an int in an interface.
	again, err := encodeJSON(back)
	return err == nil && bytes.Equal(again, data)
}
