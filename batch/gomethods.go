package batch

import (
	"encoding"
	"encoding/json"
	"reflect"
	"sync"
)

// This file finds out which decoding methods a Go type has, for Scan and FromStructs.

// unmarshalerSet records whether a type has UnmarshalText, UnmarshalJSON, UnmarshalCSV and sql.Scanner's Scan.
type unmarshalerSet struct{ text, json, csv, sql bool }

func (m unmarshalerSet) hasUnmarshaler() bool { return m.text || m.json || m.csv }

// sqlScanner is sql.Scanner.
type sqlScanner interface{ Scan(any) error }

// csvUnmarshaler is gocsv.TypeUnmarshaller.
type csvUnmarshaler interface{ UnmarshalCSV(string) error }

// unmarshalerCache caches the results of unmarshalersOf by reflect.Type, because interface checks are slow.
var unmarshalerCache sync.Map

// unmarshalersOf reports which decoding methods a pointer to t has.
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

// acceptsRawJSON reports whether t has UnmarshalJSON or is json.Number.
func acceptsRawJSON(t reflect.Type) bool {
	return unmarshalersOf(t).json || t == reflect.TypeFor[json.Number]()
}

func isSQLScanner(t reflect.Type) bool { return unmarshalersOf(t).sql }

// hasSQLOrCSVDecoder reports whether Scan can set struct type t through a method, without exported fields.
func hasSQLOrCSVDecoder(t reflect.Type) bool { return unmarshalersOf(t).sql || unmarshalersOf(t).csv }

// hasCustomEncoding reports whether FromStructs stores t as text or JSON, regardless of its reflect.Kind.
func hasCustomEncoding(t reflect.Type) bool {
	m := unmarshalersOf(t)
	return m.text || m.json || t == durationType
}

// containsUnmarshaler reports whether t or a type nested in it has an Unmarshal method. It ignores time.Time.
// seen holds the types already visited, to stop at recursive types.
func containsUnmarshaler(t reflect.Type, seen map[reflect.Type]bool) bool {
	return containsType(t, seen, func(t reflect.Type) bool { return unmarshalersOf(t).hasUnmarshaler() })
}

// containsType is like containsUnmarshaler, for the types that satisfy match.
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
