package batch

import (
	"fmt"
	"math"
	"reflect"
	"slices"

	"github.com/shardfeed/shardfeed/internal/rows/traits"
)

// This file handles datasets that mix file formats. The format determines which unmarshal method Scan calls. If a row's
// format cannot be inferred from its source, Scan decodes the row once per format and compares the results.

// sourceFormats returns the distinct file formats that the columns of b were read from.
func sourceFormats(b *Batch) []traits.Format {
	var all []traits.Format
	for _, column := range b.Layout.fields {
		all = append(all, b.Traits.FormatOf(column.Name).Split()...) // a column may come from several formats
	}
	if all == nil { // the batch has no columns
		return b.Traits.Format.Split()
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// newScannerSelector returns a function that selects the scanners to use for a row in a batch that mixes file formats.
// Given one scanner per format, the function returns those that match the row's source dataset, or all of them if the
// source is unknown.
func newScannerSelector(scanners []*rowScanner) func(row int) []*rowScanner {
	b := scanners[0].batch
	if len(scanners) == 1 || len(b.Sources) != b.Layout.Rows() {
		return func(int) []*rowScanner { return scanners }
	}
	bySource := map[int][]*rowScanner{}
	for source, format := range b.Traits.SourceFormats {
		formats := format.Split()
		for _, rs := range scanners {
			if slices.Contains(formats, rs.format) {
				bySource[source] = append(bySource[source], rs)
			}
		}
	}
	return func(row int) []*rowScanner {
		if matching, ok := bySource[b.Sources[row]]; ok {
			return matching
		}
		return scanners
	}
}

// scanAmbiguousRow decodes a row whose file format is unknown into dst, by trying the scanner for each possible format.
// It returns an error if all scanners fail or if two of them produce different values.
func scanAmbiguousRow(rowScanners []*rowScanner, dst reflect.Value, row int) error {
	var firstSuccess *rowScanner // dst holds its value
	var lastErr error
	for _, rs := range rowScanners {
		value := reflect.New(dst.Type()).Elem()
		switch err := rs.root.scan(value, row); {
		case err != nil:
			lastErr = err
		case firstSuccess == nil:
			firstSuccess = rs
			dst.Set(value)
		case !deepEqual(dst, value, maxComparedDepth):
			field := rs.structInfo.firstDifferingField(dst, value)
			return field.sampleError(rs.batch.Samples[row], fmt.Errorf(
				"the field's value is ambiguous: the dataset has both %s and %s files, and the field's type "+
					"decodes them differently; open the files of each format as a separate dataset",
				firstSuccess.format, rs.format))
		}
	}
	if firstSuccess == nil {
		return lastErr
	}
	return nil
}

// firstDifferingField returns the first field in which the structs a and b differ, for use in error messages. If it
// finds no such field, it returns the description of the struct itself.
func (t *structInfo) firstDifferingField(a, b reflect.Value) *fieldInfo {
	for i, field := range t.subfields {
		if !deepEqual(a.Field(field.index), b.Field(field.index), maxComparedDepth) {
			return &t.subfields[i]
		}
	}
	return &t.fieldInfo
}

// maxComparedDepth limits the recursion of deepEqual, because a value may be cyclic.
const maxComparedDepth = 2 * maxDimensions

// deepEqual is like reflect.DeepEqual, but compares floats bit by bit, so that a NaN equals itself. Values nested more
// than maxDepth levels deep are assumed to be equal.
func deepEqual(a, b reflect.Value, maxDepth int) bool {
	if !a.IsValid() || !b.IsValid() { // a nil pointer or interface, or a missing map entry
		return a.IsValid() == b.IsValid()
	}
	if a.Type() != b.Type() {
		return false
	}
	if maxDepth < 0 {
		return true
	}
	same := true
	switch a.Kind() {
	case reflect.Pointer:
		return a.Pointer() == b.Pointer() || deepEqual(a.Elem(), b.Elem(), maxDepth-1)
	case reflect.Interface:
		return deepEqual(a.Elem(), b.Elem(), maxDepth-1)
	case reflect.Struct:
		for i := 0; same && i < a.NumField(); i++ {
			same = deepEqual(a.Field(i), b.Field(i), maxDepth-1)
		}
	case reflect.Slice, reflect.Array:
		same = a.Len() == b.Len()
		for i := 0; same && i < a.Len(); i++ {
			same = deepEqual(a.Index(i), b.Index(i), maxDepth-1)
		}
	case reflect.Map:
		same = a.Len() == b.Len()
		for entry := a.MapRange(); same && entry.Next(); {
			same = deepEqual(entry.Value(), b.MapIndex(entry.Key()), maxDepth-1)
		}
	case reflect.Float32, reflect.Float64:
		return math.Float64bits(a.Float()) == math.Float64bits(b.Float())
	case reflect.Func:
		return a.Pointer() == b.Pointer()
	default:
		return a.Equal(b)
	}
	return same
}
