package batch

import (
	"encoding"
	"encoding/json"
	"reflect"
	"sync"
)

// This file detects the unmarshal methods that a Go type implements, for Scan and FromStructs.

// An unmarshalerSet records which of the methods UnmarshalText, UnmarshalJSON, UnmarshalCSV and Scan a type implements.
type unmarshalerSet struct{ text, json, csv, sql bool }

func (m unmarshalerSet) hasUnmarshaler() bool { return m.text || m.json || m.csv }

// sqlScanner has the same method as sql.Scanner.
type sqlScanner interface{ Scan(any) error }

// csvUnmarshaler has the same method as gocsv.TypeUnmarshaller.
type csvUnmarshaler interface{ UnmarshalCSV(string) error }

// unmarshalerCache caches the results of unmarshalersOf by reflect.Type, because interface checks are slow.
var unmarshalerCache sync.Map

// unmarshalersOf reports which of the methods UnmarshalText, UnmarshalJSON, UnmarshalCSV and Scan are implemented by a
// pointer to t.
func unmarshalersOf(t reflect.Type) unmarshalerSet {
	mayHaveMethods := t.Kind() == reflect.Struct || t.PkgPath() != "" // a struct may embed them; a named type may declare them
	if !mayHaveMethods {
		return unmarshalerSet{}
	}
	if known, ok := unmarshalerCache.Load(t); ok {
		return known.(unmarshalerSet)
	}
	var m unmarshalerSet
	pointer := reflect.Zero(reflect.PointerTo(t)).Interface()
	_, m.text = pointer.(encoding.TextUnmarshaler)
	_, m.json = pointer.(json.Unmarshaler)
	_, m.csv = pointer.(csvUnmarshaler)
	_, m.sql = pointer.(sqlScanner)
	unmarshalerCache.Store(t, m)
	return m
}

func hasUnmarshalText(t reflect.Type) bool { return unmarshalersOf(t).text }

// acceptsRawJSON reports whether type t is decoded from unparsed JSON text, as json.Unmarshalers and json.Number are.
func acceptsRawJSON(t reflect.Type) bool {
	return unmarshalersOf(t).json || t == reflect.TypeFor[json.Number]()
}

func isSQLScanner(t reflect.Type) bool { return unmarshalersOf(t).sql }

// hasSQLOrCSVDecoder reports whether t implements sql.Scanner or has an UnmarshalCSV method. A struct with either
// method can be decoded even if it has no exported fields.
func hasSQLOrCSVDecoder(t reflect.Type) bool { return unmarshalersOf(t).sql || unmarshalersOf(t).csv }

// hasCustomEncoding reports whether values of type t are stored as text or JSON regardless of their underlying type.
// This is the case for time.Duration and for types with an UnmarshalText or UnmarshalJSON method.
func hasCustomEncoding(t reflect.Type) bool {
	m := unmarshalersOf(t)
	return m.text || m.json || t == durationType
}

// containsUnmarshaler reports whether t or a type nested in it has an Unmarshal method. It ignores time.Time.
// seen holds the types already visited, to stop at recursive types.
func containsUnmarshaler(t reflect.Type, seen map[reflect.Type]bool) bool {
	return containsType(t, seen, func(t reflect.Type) bool { return unmarshalersOf(t).hasUnmarshaler() })
}

// containsType reports whether match returns true for t or for any type nested in t, ignoring time.Time. Visited types
// are recorded in seen to avoid infinite recursion.
func containsType(t reflect.Type, seen map[reflect.Type]bool, match func(reflect.Type) bool) bool {
	if seen[t] || t == timeType {
		return false
	}
	seen[t] = true
	if match(t) {
		return true
	}
	switch t.Kind() {
	case reflect.Map:
		return containsType(t.Key(), seen, match) || containsType(t.Elem(), seen, match)
	case reflect.Pointer, reflect.Slice, reflect.Array:
		return containsType(t.Elem(), seen, match)
	case reflect.Struct:
		for f := range t.Fields() {
			if containsType(f.Type, seen, match) {
				return true
			}
		}
	}
	return false
}
