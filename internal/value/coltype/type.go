// Package coltype infers the column types of the shards that write and convert produce. A key is a top-level field of
// a row.
//
// Rows have no reliable schema in advance: a transform may return anything, and JSON has no schema. So types are
// inferred from the values. A [Type] is a tree that summarizes the values seen so far in a column. [Type.Add] adds
// one value, encoded by package value, and [Merge] combines two types. The order of the values affects only the order
// of struct fields. A type only ever widens: from int32 to int64 to float64, from fixed-length to variable-length
// lists, and finally to tagged JSON, which can represent anything. [Widen] is like Merge for a key, but rejects
// certain combinations.
//
// An encoded value carries its numeric type and time unit, so copying preserves them. Other details, such as the type
// of a null or the precision of a decimal, come from the type that the source declares: see [Type.Complete]. A
// declared type is a Type that has seen no value.
//
// [Fields] determines how the keys of a table are stored. A [Field] contains only the information in a file's schema.
// Most new values change at most the [Facts] of a Type. If they change its Field, the earlier rows must be rewritten.
//
// For example, {"a": 1} and {"a": 2.5, "b": "x"} produce a struct whose field a is a float64 with the fact Rounded,
// and whose field b is text with the fact Absent. It is stored as struct<a: float64, b: string>, where a null in b
// means that the field is missing. The 1 would be read back as 1.0, so the key also gets an exact column, which
// stores the first row as tagged JSON and is empty for the second.
package coltype

import (
	"cmp"
	"slices"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/value"
)

// Kind is a family of types.
type Kind string

// The kinds. Unfinished writes store their names.
const (
	Null      Kind = ""
	Bool      Kind = "bool"
	Number    Kind = "number"
	Integer   Kind = "integer" // an integer of arbitrary size
	Text      Kind = "string"
	Bytes     Kind = "binary"
	Image     Kind = "image"
	JSON      Kind = "json"   // text that its source declares to be JSON
	Tagged    Kind = "tagged" // any value, as tagged JSON
	Decimal   Kind = "decimal"
	Timestamp Kind = "timestamp"
	Date      Kind = "date"
	Time      Kind = "time"
	Duration  Kind = "duration"
	List      Kind = "list"
	Map       Kind = "map"
	Struct    Kind = "struct"
)

// Facts is a set of flags, each of which is true of at least one value of a Type. Unfinished writes store the bits,
// so new flags must be added at the end.
type Facts uint32

// The facts. Each comment describes a value that sets the flag.
const (
	Seen           Facts = 1 << iota // a non-null value
	Nulls                            // a null
	Absent                           // a field that is missing from its struct
	FromPython                       // a value created in Python
	FromJSON                         // a value parsed from JSON text, which declares no types
	Mixed                            // a value of a key for which the source allows any type
	Inexact                          // a value that the type cannot reproduce exactly
	Rounded                          // an integer among floats
	Widened                          // a value with a narrower numeric type or a coarser time unit
	Negative                         // a negative integer
	Sized                            // a number with an explicit width, unlike Python's int and float
	OverflowsNanos                   // a time that overflows int64 nanoseconds
	Tensor                           // a tensor
	Fixed                            // a value whose length is part of its type
	Varying                          // a variable-length list
	Named                            // an image with a file name
	Photo                            // an image from a per-class directory, which rows convert to RGB
	KeepColorMode                    // an image whose color mode must be preserved
	AsJSON                           // a value that the source's batches store as one JSON column
	AsBytes                          // a struct of which the source's batches keep only the field "bytes"
	Hidden                           // a value that the source's batches omit
	Index                            // the index of a pandas DataFrame
	Guessed                          // a value whose declared type was inferred from batch columns
	AsCount                          // a duration that the source's batches store as a JSON number
	_                                // unused, but set in the records of unfinished writes
)

// Varies is the Size of lists or bytes that differ in length.
const Varies = -1

// Base holds the attributes shared by Type and Field.
type Base struct {
	Name      string        `json:"name,omitempty"` // the name of the key or struct field
	Kind      Kind          `json:"kind,omitempty"`
	Number    batch.Type    `json:"number,omitempty"`
	Unit      time.Duration `json:"unit,omitempty"`
	Zone      string        `json:"zone,omitempty"`
	Precision int           `json:"precision,omitempty"`
	Scale     int           `json:"scale,omitempty"`
	Size      int           `json:"size,omitempty"` // the length of all lists or bytes, or Varies
	Notes
}

// Notes holds type metadata that a source provides for other programs. It is preserved only if all values are copied
// unchanged from the source.
type Notes struct {
	Feature       string `json:"feature,omitempty"` // the Hugging Face datasets feature, as JSON
	Extension     string `json:"extension,omitempty"`
	ExtensionData string `json:"extension_data,omitempty"`
	Hash          string `json:"hash,omitempty"` // see traits.Encodings.Hash
}

// Type summarizes the values seen so far in a column or field. The zero Type has seen no values.
type Type struct {
	Base
	Facts  Facts  `json:"facts,omitempty"`
	Digits int    `json:"digits,omitempty"` // the maximum number of digits before a decimal's point
	Large  string `json:"large,omitempty"`  // an integer that float64 would round
	// Of holds the child types: the item of a List, the key and value of a Map, or the fields of a Struct.
	Of []Type `json:"of,omitempty"`
}

// Has reports whether any of the given facts is set.
func (t *Type) Has(facts Facts) bool { return t.Facts&facts != 0 }

// Clone returns a deep copy of t.
func (t Type) Clone() Type {
	t.Of = slices.Clone(t.Of)
	for i := range t.Of {
		t.Of[i] = t.Of[i].Clone()
	}
	return t
}

// Find returns the element of types with the given name, or nil. hint is the index to check first.
func Find(types []Type, name string, hint int) *Type {
	if i := indexByName(types, name, hint); i >= 0 {
		return &types[i]
	}
	return nil
}

func indexByName(types []Type, name string, hint int) int {
	if hint < len(types) && types[hint].Name == name {
		return hint
	}
	return slices.IndexFunc(types, func(t Type) bool { return t.Name == name })
}

// Merge returns a type that can represent the values of both a and b. The result has the name of a, and may share
// memory with both arguments.
func Merge(a, b Type) Type {
	const nullFacts = Nulls | Absent | Mixed // the facts to keep from a type that has seen no values
	b.Name = a.Name
	switch {
	case !b.Has(Seen) && (a.Has(Seen) || a.Kind != Null || b.Kind == Null && !a.Has(FromPython)):
		a.Facts |= b.Facts & nullFacts
		if a.Kind == Null {
			a.Facts |= b.Facts & Hidden
		}
		return a
	case !a.Has(Seen):
		b.Facts |= a.Facts & nullFacts
		return b
	}
	a.mergeShallow(&b)
	switch a.Kind {
	case List, Map:
		a.Of = slices.Clone(a.Of)
		for i := range a.Of {
			a.Of[i] = Merge(a.Of[i], b.Of[i])
		}
	case Struct:
		a.mergeFields(b.Of)
	}
	return a
}

// mergeShallow merges other into t without merging their child types. Both must describe at least one non-null value.
func (t *Type) mergeShallow(other *Type) {
	t.Facts |= other.Facts
	t.Large = cmp.Or(t.Large, other.Large)
	t.Digits = max(t.Digits, other.Digits)
	if t.Base == other.Base {
		return
	}
	if t.Notes != other.Notes {
		t.Notes = Notes{}
	}
	if t.Size != other.Size {
		t.Size = Varies
	}
	switch {
	case t.isInteger() && other.isInteger() && t.Kind != other.Kind:
		t.resetKind(Integer)
	case t.Kind != other.Kind:
		t.resetKind(Tagged)
	case t.Kind == Number:
		t.mergeNumber(other.Number)
	case t.Kind == Decimal && t.Scale != other.Scale:
		t.Scale = max(t.Scale, other.Scale)
		t.Precision = 0
		t.Facts |= Inexact
	case t.Kind == Decimal:
		t.Precision = max(t.Precision, other.Precision)
	case t.Unit != 0:
		t.mergeTime(other)
	}
}

// resetKind changes the kind of t, and clears its child types and kind-specific attributes.
func (t *Type) resetKind(kind Kind) {
	t.Base = Base{Name: t.Name, Kind: kind}
	t.Of = nil
}

func (t *Type) isInteger() bool {
	return t.Kind == Integer || t.Kind == Number && !value.IsFloat(t.Number)
}

// mergeNumber widens the numeric type of t to also cover other. If the two types differ, the result is float64 if
// either is a float, and a 64-bit integer otherwise.
func (t *Type) mergeNumber(other batch.Type) {
	if t.Number == other {
		return
	}
	t.Facts |= Widened
	switch current := t.Number; {
	case value.IsFloat(current) || value.IsFloat(other):
		t.Number = batch.Float64
		if value.IsFloat(current) != value.IsFloat(other) {
			t.Facts |= Rounded
		}
	case current == batch.Uint64 || other == batch.Uint64:
		t.Number = batch.Uint64
	default:
		t.Number = batch.Int64
	}
}

// mergeTime merges the time type other into t. It keeps the finer unit, and switches to UTC if the time zones differ.
func (t *Type) mergeTime(other *Type) {
	if t.Zone != other.Zone {
		t.Zone = "UTC"
		t.Facts |= Inexact
	}
	if t.Unit != other.Unit {
		t.Unit = min(t.Unit, other.Unit)
		t.Facts |= Widened
	}
}

// mergeFields merges fields into the struct type t, matching them by name. New fields are appended, and a field that
// only one side has is marked Absent.
func (t *Type) mergeFields(fields []Type) {
	oldCount := len(t.Of)
	t.Of = slices.Clone(t.Of)
	last, found := -1, 0
	for _, field := range fields {
		i := indexByName(t.Of, field.Name, last+1)
		if i < 0 {
			i = len(t.Of)
			field.Facts |= Absent
			t.Of = append(t.Of, field)
		} else {
			t.Of[i] = Merge(t.Of[i], field)
			found++
		}
		if i < last { // rows would be read back with a different key order
			t.Facts |= Inexact
		}
		last = i
	}
	for i := 0; i < oldCount && found < oldCount; i++ {
		if indexByName(fields, t.Of[i].Name, i) < 0 {
			t.Of[i].Facts |= Absent
		}
	}
	t.limitFields()
}

// Limits on the number of struct fields. The field names of a larger struct are probably data, so it is stored as
// tagged JSON.
const (
	maxPythonFields   = 256
	maxOptionalFields = 1000
	maxJSONFields     = 10_000
)

func (t *Type) limitFields() {
	n := len(t.Of)
	if n <= maxPythonFields || !t.Has(FromPython|FromJSON) {
		return
	}
	switch {
	case t.Has(FromPython | AsJSON),
		n > maxJSONFields,
		n > maxOptionalFields && slices.ContainsFunc(t.Of, isOptional):
		t.resetKind(Tagged)
	}
}

func isOptional(field Type) bool { return field.Has(Absent) }

// overflows reports whether the numeric type of t cannot represent one of the values seen: a large integer in a
// float64 column, or a negative integer in a uint64 column.
func (t *Type) overflows() bool {
	return t.Kind == Number && (t.Number == batch.Float64 && t.Large != "" || t.Number == batch.Uint64 && t.Has(Negative))
}

// Complete fills in the details that cannot be inferred from values, using the type that the source declares. The
// values must have been copied unchanged from that source. declared may be nil.
func (t *Type) Complete(declared *Type) {
	if declared == nil {
		return
	}
	if !t.Has(Seen) {
		name, facts := t.Name, t.Facts
		*t = declared.Clone()
		t.Name = name
		t.Facts |= facts
		return
	}
	t.Facts |= declared.Facts & (FromPython | FromJSON | AsJSON | AsBytes | AsCount | Index | Mixed)
	if t.Kind != declared.Kind {
		return
	}
	t.Notes = declared.Notes
	switch t.Kind {
	case Number:
		if declared.Has(Guessed) && declared.Number == batch.Float64 { // other rows of the source contain floats
			t.mergeNumber(batch.Float64)
		}
	case Decimal:
		if t.Scale == declared.Scale {
			t.Precision = declared.Precision
		}
	case Bytes:
		t.Facts |= declared.Facts & Fixed
	case List, Map:
		for i := range t.Of {
			t.Of[i].Complete(&declared.Of[i])
		}
	case Struct:
		for i := range t.Of {
			t.Of[i].Complete(Find(declared.Of, t.Of[i].Name, i))
		}
	}
}
