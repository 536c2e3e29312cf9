// Package traits says what the values of a batch mean, if its columns don't tell: the unit of a time, or that
// a float was a decimal. Tables know that, and batch.Scan needs it.
package traits

import (
	"cmp"
	"maps"
	"reflect"
	"slices"
	"time"
)

// Traits describe the batches of one source. The zero value says nothing. Batches share the maps.
type Traits struct {
	// Tag is the struct tag that names the columns of the files' format: "json", "parquet" or "csv". It may be "".
	Tag string
	// Format is the default file format of the columns. A column's Encodings may override it: see FormatOf.
	Format Format
	// SourceFormats has the format of each source that batch.Batch.Sources refers to. It may be nil, and is never stored.
	SourceFormats []Format
	// FromStructs says that batch.FromStructs has encoded the values, so the format of a transform's input doesn't apply.
	FromStructs bool
	// HasKey is set if the rows are JSON objects, and a key without a column has no value in any of them. It reports
	// whether the first rows have a top-level key, in any case of letters. The first call reads them.
	HasKey func(name string) bool
	// HasText is set for CSV. It reports whether the first rows of a column have any text, such as NA, which is
	// null unless other text stands beside it. The first call for a column reads them.
	HasText func(column string) bool
	// HasUnknownTime says that the files are on a mount that doesn't show when they change. Nothing that is computed
	// from their rows may be cached for a later run.
	HasUnknownTime bool
	// Unnumbered says that batch.FromStructs got no samples, and has numbered the rows from 0.
	Unnumbered bool
	Units      map[string]time.Duration // of the columns that have times
	Encodings  map[string]Encodings     // by column
	Filled     map[string]bool          // the names in Options.Fill, which may include "*"
	FilledText map[string]bool          // the same for Options.FillText
	Members    map[string][]string      // the columns of each matrix
	Booleans   []string                 // the columns, including matrices, that contained booleans when they were read
	Moves      *Moves                   // nil unless a stream delivers its columns in another order than the stored one
	// Delivery is set on the batches that a pipeline with streams yields.
	Delivery *Delivery
}

// Moves lead from the order of JSON's keys back to the stored order, in which a column comes at its first value that isn't null.
type Moves struct {
	Places map[string]int // of each column of a batch
	Matrix string         // whose members have moved, or ""
	Bytes  []int          // for each byte of a row of that matrix in the stored order, its offset in the delivered row
}

// New returns traits with empty maps.
func New() Traits {
	return Traits{Units: map[string]time.Duration{}, Encodings: map[string]Encodings{}, Filled: map[string]bool{}, FilledText: map[string]bool{}}
}

// Add notes the unit and the encodings of a column, if it has any.
func (t Traits) Add(column string, unit time.Duration, encodings Encodings) {
	if unit != 0 {
		t.Units[column] = unit
	}
	if encodings != nil {
		t.Encodings[column] = encodings
	}
}

// SameSource reports whether both describe the columns of one source. Each source has a map of units of its own.
func (t Traits) SameSource(other Traits) bool {
	return t.Tag == other.Tag && t.Format == other.Format && reflect.ValueOf(t.Units).Pointer() == reflect.ValueOf(other.Units).Pointer() && (t.HasKey == nil) == (other.HasKey == nil)
}

// Encodings lists the values of a column that had another type in their file. The key is "" for the column's own
// values or the items of its lists. Within JSON objects it is a path, such as ".value.photo". See also FormatKey.
type Encodings map[string]Encoding

// Encoding says what has become of a value.
type Encoding string

// The encodings.
const (
	Base64  Encoding = "base64"  // bytes within JSON
	Decimal Encoding = "decimal" // a decimal as a number with a fraction
	Mixed   Encoding = "mixed"   // the sources differ
)

// Merge returns the encodings of a column that has the rows of both.
func (e Encodings) Merge(other Encodings) Encodings {
	if maps.Equal(e, other) {
		return e
	}
	both := Encodings{}
	maps.Copy(both, e)
	maps.Copy(both, other)
	for path := range both {
		if e[path] != other[path] {
			both[path] = Mixed
		}
	}
	return both.WithFormat(e.statedFormat().Merge(other.statedFormat()))
}

// Merge returns the traits of batches with the rows of both sources. Their times have the finer unit.
func (t Traits) Merge(other Traits) Traits {
	both := New()
	both.Format = t.Format.Merge(other.Format)
	both.Booleans = slices.Compact(slices.Sorted(slices.Values(slices.Concat(t.Booleans, other.Booleans))))
	if t.Tag == other.Tag {
		both.Tag = t.Tag
	}
	if t.HasKey != nil && other.HasKey != nil {
		both.HasKey = t.HasKey
	}
	if t.HasText != nil && other.HasText != nil {
		both.HasText = func(column string) bool { return t.HasText(column) || other.HasText(column) }
	}
	for _, one := range []Traits{t, other} {
		maps.Copy(both.Filled, one.Filled)
		maps.Copy(both.FilledText, one.FilledText)
		for name := range one.Units {
			both.Units[name] = cmp.Or(min(t.Units[name], other.Units[name]), NoUnit)
		}
		for name := range one.Encodings {
			format := t.FormatOf(name).Merge(other.FormatOf(name))
			both.Encodings[name] = t.Encodings[name].Merge(other.Encodings[name]).WithFormat(format)
		}
	}
	return both
}

// NoUnit is the unit of a column that has times in some sources, and plain numbers in others.
const NoUnit time.Duration = -1
