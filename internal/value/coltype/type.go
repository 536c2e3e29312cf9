// Package coltype has the rules that write and convert use to choose the types of their columns.
//
// Rows have no schema that can be trusted in advance: a transform may return anything, and JSON has
// none. So the values decide. A [Type] is a tree that sums up the values of a column so far. [Type.Add]
// takes one more value, in the encoding of package value. [Merge] joins two types, and the order in which
// values come doesn't change the result, except for the order of fields. A type only ever widens: from
// int32 to int64 to float64, from lists of one length to lists of any, and at last to tagged JSON, which
// holds everything. [Widen] is Merge for a key of the rows: it rejects some mixtures instead of merging them.
//
// A value has its own type of numbers and its own unit, so a copied one keeps them. What it can't tell,
// such as the type of a null or the precision of a decimal, comes from the type that its source
// declares: see [Type.Complete]. A declared type is a Type that has seen no value.
//
// [Fields] says how the types of a table's keys are stored. A [Field] has only what a file's schema has.
// Most new values change at most the [Facts] of a Type. If they change its Field, the rows so far have to
// be written again.
//
// For example, {"a": 1} and {"a": 2.5, "b": "x"} give a struct whose field a is a float64 with the fact
// Rounded, and whose field b is text with the fact Absent. It is stored as struct<a: float64, b: string>.
// A null in b then means that the key is missing. But the 1 would come back as 1.0, so the key also gets
// an exact column, which has the first row as tagged JSON, and is empty in the second.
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
	Integer   Kind = "integer" // of any size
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

// Facts is a set of things that are true of some value of a type. Unfinished writes store it, so new
// facts go to the end.
type Facts uint32

// The facts.
const (
	Seen     Facts = 1 << iota // it isn't null
	Nulls                      // it is null
	Absent                     // its struct lacks this field
	Made                       // Python has made it
	FromJSON                   // it comes from JSON text, which has no types of its own
	Mixed                      // the source allows any type in this key
	Inexact                    // the type can't give it back as it was
	Rounded                    // it is an integer among floats
	Widened                    // it has a narrower type of number
	Negative                   // it is an integer below 0
	Sized                      // it is a number with a type of its own, unlike Python's
	Far                        // it is a time that int64 can't count in nanoseconds
	Tensor                     // it is a tensor
	Fixed                      // its length is part of its type
	Varying                    // it is a list that might have had another length
	Named                      // it is an image with the name of its file
	Photo                      // it is an image of a class folder, which rows convert to RGB
	OwnMode                    // it is another image, which mustn't be converted
	AsJSON                     // its source's batches have it as one column of JSON
	AsBytes                    // they have only its field bytes
	Hidden                     // they don't have it
	Index                      // it is the index of a pandas DataFrame
	Guessed                    // the declared type is known only from the columns of batches
	AsCount                    // it is a duration that JSON in its source's batches has as a number
	Revised                    // it is a key of a write that began after v0.4.0: see [Fields]
)

// Varies is the Size of lists or bytes that differ in length.
const Varies = -1

// Base is what a Type and a Field have in common.
type Base struct {
	Name      string        `json:"name,omitempty"` // of a key or a field
	Kind      Kind          `json:"kind,omitempty"`
	Number    batch.Type    `json:"number,omitempty"`
	Unit      time.Duration `json:"unit,omitempty"`
	Zone      string        `json:"zone,omitempty"`
	Precision int           `json:"precision,omitempty"`
	Scale     int           `json:"scale,omitempty"`
	Size      int           `json:"size,omitempty"` // the length of all lists or bytes, or Varies
	Notes
}

// Notes are what a source tells other programs about a type. They stay only while all values are copies.
type Notes struct {
	Feature       string `json:"feature,omitempty"` // of Python's datasets, as JSON
	Extension     string `json:"extension,omitempty"`
	ExtensionData string `json:"extension_data,omitempty"`
}

// Type sums up some values. The zero Type has seen none.
type Type struct {
	Base
	Facts  Facts  `json:"facts,omitempty"`
	Digits int    `json:"digits,omitempty"` // the most that a decimal has before its point
	Large  string `json:"large,omitempty"`  // an integer that float64 would round
	// Of has the item of a List, the key and the value of a Map, or the fields of a Struct.
	Of []Type `json:"of,omitempty"`
}

// Has reports whether any of some facts is true.
func (t *Type) Has(facts Facts) bool { return t.Facts&facts != 0 }

// Clone returns a copy that shares no memory.
func (t Type) Clone() Type {
	t.Of = slices.Clone(t.Of)
	for i := range t.Of {
		t.Of[i] = t.Of[i].Clone()
	}
	return t
}

// Find returns the type with a name, or nil. It looks at index guess first.
func Find(types []Type, name string, guess int) *Type {
	if i := index(types, name, guess); i >= 0 {
		return &types[i]
	}
	return nil
}

func index(types []Type, name string, guess int) int {
	if guess < len(types) && types[guess].Name == name {
		return guess
	}
	return slices.IndexFunc(types, func(t Type) bool { return t.Name == name })
}

// Merge returns a type that holds the values of both. It has the name of a. The result may share memory
// with both.
func Merge(a, b Type) Type {
	const ofNulls = Nulls | Absent | Mixed // all that counts of a side without values
	b.Name = a.Name
	switch {
	case !b.Has(Seen) && (a.Has(Seen) || a.Kind != Null || b.Kind == Null && !a.Has(Made)):
		a.Facts |= b.Facts & ofNulls
		if a.Kind == Null {
			a.Facts |= b.Facts & Hidden
		}
		return a
	case !a.Has(Seen):
		b.Facts |= a.Facts & ofNulls
		return b
	}
	a.mergeOwn(&b)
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

// mergeOwn is Merge for two types that have seen values, without the types in them.
func (t *Type) mergeOwn(other *Type) {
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
		t.become(Integer)
	case t.Kind != other.Kind:
		t.become(Tagged)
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

// become drops all that is particular to the present kind.
func (t *Type) become(kind Kind) {
	t.Base = Base{Name: t.Name, Kind: kind}
	t.Of = nil
}

func (t *Type) isInteger() bool {
	return t.Kind == Integer || t.Kind == Number && !value.IsFloat(t.Number)
}

// mergeNumber chooses float64 if one type has floats, and else a type of 64 bits.
func (t *Type) mergeNumber(other batch.Type) {
	if t.Number == other {
		return
	}
	t.Facts |= Widened
	switch own := t.Number; {
	case value.IsFloat(own) || value.IsFloat(other):
		t.Number = batch.Float64
		if value.IsFloat(own) != value.IsFloat(other) {
			t.Facts |= Rounded
		}
	case own == batch.Uint64 || other == batch.Uint64:
		t.Number = batch.Uint64
	default:
		t.Number = batch.Int64
	}
}

// mergeTime chooses the finer unit, and UTC for several zones.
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

// mergeFields is Merge for the fields of a struct. New ones go to the end.
func (t *Type) mergeFields(others []Type) {
	own := len(t.Of)
	t.Of = slices.Clone(t.Of)
	last, found := -1, 0
	for _, field := range others {
		i := index(t.Of, field.Name, last+1)
		if i < 0 {
			i = len(t.Of)
			field.Facts |= Absent
			t.Of = append(t.Of, field)
		} else {
			t.Of[i] = Merge(t.Of[i], field)
			found++
		}
		if i < last { // rows would get their keys in another order
			t.Facts |= Inexact
		}
		last = i
	}
	for i := 0; i < own && found < own; i++ {
		if index(others, t.Of[i].Name, i) < 0 {
			t.Of[i].Facts |= Absent
		}
	}
	t.limitFields()
}

// The most fields of a struct. The keys of a larger one are probably data, so it becomes tagged JSON.
const (
	mostMadeFields     = 256
	mostOptionalFields = 1000
	mostJSONFields     = 10_000
)

func (t *Type) limitFields() {
	n := len(t.Of)
	if n <= mostMadeFields || !t.Has(Made|FromJSON) {
		return
	}
	if t.Has(Made|AsJSON) || n > mostJSONFields || n > mostOptionalFields && slices.ContainsFunc(t.Of, isOptional) {
		t.become(Tagged)
	}
}

func isOptional(field Type) bool { return field.Has(Absent) }

// overflows reports whether the type of numbers that Merge has chosen would change one.
func (t *Type) overflows() bool {
	return t.Kind == Number && (t.Number == batch.Float64 && t.Large != "" || t.Number == batch.Uint64 && t.Has(Negative))
}

// Complete adds what the values of a column don't tell, from the type that its source declares.
// They must be copies. declared may be nil.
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
	t.Facts |= declared.Facts & (Made | FromJSON | AsJSON | AsBytes | AsCount | Index | Mixed)
	if t.Kind != declared.Kind {
		return
	}
	t.Notes = declared.Notes
	switch t.Kind {
	case Number:
		if declared.Has(Guessed) && declared.Number == batch.Float64 { // other rows of the source have fractions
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
