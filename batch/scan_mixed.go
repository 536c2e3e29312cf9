package batch

import (
	"fmt"
	"math"
	"reflect"
	"slices"

	"github.com/shardfeed/shardfeed/internal/rows/traits"
)

// This file handles datasets that mix file formats. The format decides which Unmarshal method Scan calls. If a row's
// source does not determine its format, Scan decodes the row once for each format, and compares the results.
// It uses one finder per format. A finder matches the fields of a struct to columns, and decodes rows into them.

// formatsOf returns the formats that the columns of a batch came from.
func formatsOf(b *Batch) []traits.Format {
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

// findersByRow returns a function that selects the finders for the formats that a row may have come from.
func findersByRow(all []*finder) func(row int) []*finder {
	b := all[0].batch
	if len(all) == 1 || len(b.Sources) != b.Layout.Rows() {
		return func(int) []*finder { return all }
	}
	bySource := map[int][]*finder{}
	for source, format := range b.Traits.SourceFormats {
		formats := format.Split()
		for _, f := range all {
			if slices.Contains(formats, f.format) {
				bySource[source] = append(bySource[source], f)
			}
		}
	}
	return func(row int) []*finder {
		if own, ok := bySource[b.Sources[row]]; ok {
			return own
		}
		return all
	}
}

// scanMixed decodes a row with the finder for each format. At least one must succeed, and all that succeed
// must produce the same value.
func scanMixed(finders []*finder, dst reflect.Value, row int) error {
	var firstSuccess *finder // dst holds its value
	var lastErr error
	for _, f := range finders {
		value := reflect.New(dst.Type()).Elem()
		switch err := f.root.scan(value, row); {
		case err != nil:
			lastErr = err
		case firstSuccess == nil:
			firstSuccess = f
			dst.Set(value)
		case !sameValue(dst, value, maxComparedDepth):
			field := f.tree.differingMember(dst, value)
			return field.sampleError(f.batch.Samples[row], fmt.Errorf(
				"the field's value is ambiguous: the dataset has both %s and %s files, and the field's type "+
					"decodes them differently; open the files of each format as a separate dataset",
				firstSuccess.format, f.format))
		}
	}
	if firstSuccess == nil {
		return lastErr
	}
	return nil
}

// differingMember returns the first struct field in which two decoded rows differ, for an error message. If it finds
// none, it returns the member that describes the whole struct.
func (t *tree) differingMember(a, b reflect.Value) *member {
	for i, field := range t.members {
		if !sameValue(a.Field(field.index), b.Field(field.index), maxComparedDepth) {
			return &t.members[i]
		}
	}
	return &t.member
}

// maxComparedDepth limits the recursion of sameValue, because a value may be cyclic.
const maxComparedDepth = 2 * maxDimensions

// sameValue is like reflect.DeepEqual, but NaN equals NaN. It ignores what is nested more than depthLeft levels deep.
func sameValue(a, b reflect.Value, depthLeft int) bool {
	if !a.IsValid() || !b.IsValid() { // a nil pointer or interface, or a missing map entry
		return a.IsValid() == b.IsValid()
	}
	if a.Type() != b.Type() {
		return false
	}
	if depthLeft < 0 {
		return true
	}
	same := true
	switch a.Kind() {
	case reflect.Pointer:
		return a.Pointer() == b.Pointer() || sameValue(a.Elem(), b.Elem(), depthLeft-1)
	case reflect.Interface:
		return sameValue(a.Elem(), b.Elem(), depthLeft-1)
	case reflect.Struct:
		for i := 0; same && i < a.NumField(); i++ {
			same = sameValue(a.Field(i), b.Field(i), depthLeft-1)
		}
	case reflect.Slice, reflect.Array:
		same = a.Len() == b.Len()
		for i := 0; same && i < a.Len(); i++ {
			same = sameValue(a.Index(i), b.Index(i), depthLeft-1)
		}
	case reflect.Map:
		same = a.Len() == b.Len()
		for entry := a.MapRange(); same && entry.Next(); {
			same = sameValue(entry.Value(), b.MapIndex(entry.Key()), depthLeft-1)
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
