// Package traits defines batch metadata that column types cannot express, such as the unit of a timestamp, or whether
// a float was originally a decimal. Tables provide this metadata, and batch.Scan uses it.
package traits

import (
	"cmp"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/rows/fingerprint"
)

// Traits holds the metadata for the batches of one source. The zero value means that nothing is known. The maps are
// shared between batches.
type Traits struct {
	// Tag is the struct tag key that names columns in the source's file format: "json", "parquet" or "csv". It may be
	// "".
	Tag string
	// Format is the default file format of the columns. A column's Encodings may override it: see FormatOf.
	Format Format
	// SourceFormats holds the format of each source that batch.Batch.Sources refers to. It may be nil, and is never
	// stored.
	SourceFormats []Format
	// FromStructs is true if batch.FromStructs encoded the values, in which case the format of a transform's input
	// does not apply.
	FromStructs bool
	// HasKey reports whether the first rows contain the top-level key name, ignoring case. The first call reads those
	// rows. It is non-nil only if the rows are JSON objects, and every key that ever has a value is read as a column.
	HasKey func(name string) bool
	// HasText reports whether the first rows of a CSV column contain any text. That includes markers such as NA,
	// which are read as null unless the column also contains other text. The first call for a column reads those
	// rows. It is nil for other formats.
	HasText func(column string) bool
	// HasUnknownTime is true if the files are on a mount that does not report real modification times. Results
	// computed from their rows must not be cached for a later run.
	HasUnknownTime bool
	// Files lists the files of the table, for the fingerprint in a saved position. It is nil for data without files.
	Files *fingerprint.Listing
	// Corrections lists the corrections that affect the rows or labels. It is usually nil.
	Corrections []correction.Correction
	// FixedLists has the length of each list column that contains vectors, such as embeddings, rather than sequences.
	// It is set only with Options.MaxLength or Options.PadMultiple, which don't apply to those columns.
	FixedLists map[string]int
	// Unnumbered is true if the batch was built without sample indices, as batch.FromStructs allows, so that its rows
	// are numbered from 0.
	Unnumbered bool
	Units      map[string]time.Duration // the unit of each date, time or duration column
	Encodings  map[string]Encodings     // the encodings of each column
	Filled     map[string]bool          // the names in Options.Fill, which may include "*"
	FilledText map[string]bool          // the names in Options.FillText, which may include "*"
	Members    map[string][]string      // the columns of each matrix
	Booleans   []string                 // the columns, including matrices, that contained booleans when they were read
	Moves      *Moves                   // nil unless a stream's column order differs from the hash order
	// Delivery is set on the batches that a pipeline with streams yields.
	Delivery *Delivery
	// OnColumnRead, if not nil, is called when a column of the batch is looked up by its name.
	OnColumnRead func(name string)
}

// Moves maps columns from JSON key order back to the hash order, in which each column appears at its first non-null
// value.
type Moves struct {
	Places map[string]int // a sort key for each batch column that restores the hash order
	Matrix string         // the name of the matrix whose members were reordered, or ""
	Bytes  []int          // for each byte of a Matrix row in the hash order, its offset in the delivered row
}

// New returns traits with empty maps.
func New() Traits {
	return Traits{Units: map[string]time.Duration{}, Encodings: map[string]Encodings{}, Filled: map[string]bool{}, FilledText: map[string]bool{}}
}

// Add records the time unit and the encodings of column, if they are set.
func (t Traits) Add(column string, unit time.Duration, encodings Encodings) {
	if unit != 0 {
		t.Units[column] = unit
	}
	if encodings != nil {
		t.Encodings[column] = encodings
	}
}

// SparesList reports whether maxLength, the value of Options.MaxLength, would truncate the lists of column if they did
// not have a fixed length. Shorter fixed lists need no exemption, so the limit still applies to any longer row.
func (t Traits) SparesList(column string, maxLength int) bool {
	return maxLength > 0 && t.FixedLists[column] > maxLength
}

// SparedLists returns the sorted columns for which SparesList is true.
func (t Traits) SparedLists(maxLength int) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(t.FixedLists)), func(name string) bool { return !t.SparesList(name, maxLength) })
}

// SameSource reports whether t and other describe the same source. Each source allocates a separate Units map, so the
// map's address identifies the source.
func (t Traits) SameSource(other Traits) bool {
	return t.Tag == other.Tag && t.Format == other.Format &&
		reflect.ValueOf(t.Units).Pointer() == reflect.ValueOf(other.Units).Pointer() &&
		(t.HasKey == nil) == (other.HasKey == nil)
}

// Encodings records which values of a column had a different type in their file. The key "" refers to the column's
// top-level values or list items. Other keys are paths within JSON objects, such as ".value.photo". See also
// FormatKey.
type Encodings map[string]Encoding

// Encoding describes how a value was converted from its original type.
type Encoding string

// The encodings.
const (
	Base64  Encoding = "base64"  // bytes stored as a base64 string within JSON
	Decimal Encoding = "decimal" // a decimal converted to a floating-point number
	Mixed   Encoding = "mixed"   // the sources use different encodings
)

// Merge returns the encodings of a column that combines rows described by e with rows described by other.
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
	return both.WithFormat(e.normalizedFormat().Merge(other.normalizedFormat()))
}

// Merge returns the traits of batches that combine rows from the sources of t and other. Each time column gets the
// finer of its two units.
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
