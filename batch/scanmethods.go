package batch

import (
	"bytes"
	"encoding"
	"encoding/json"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/internal/rows/traits"
)

// This file handles fields whose types have Unmarshal methods. Scan calls the same method that the
// usual Go library for the file's format would call. A scanner decodes one field (see scan.go), and
// a finder builds the scanners for one format (see scanfind.go). A setter is the function that a scanner
// calls to decode one row of its column. The format traits.Binary stands for Parquet and Arrow.

// A decoding is a strategy for setting a value whose type has Unmarshal methods.
type decoding byte

const (
	byDefault decoding = iota // no format-specific rule: the types of the field and the column decide
	byCopy                    // ignore the methods and set the underlying value
	byUnmarshalJSON
	byUnmarshalText
	byUnmarshalCSV
)

// decodingOrder is the table in the documentation of Scan. The first entry that a type supports applies.
// If there is none, byDefault applies, which also covers the "copy" that the documentation lists for JSON.
var decodingOrder = map[traits.Format][]decoding{
	traits.JSON:   {byUnmarshalJSON, byUnmarshalText},
	traits.CSV:    {byUnmarshalCSV, byUnmarshalText, byCopy},
	traits.Binary: {byCopy},
}

// decodingOf returns the strategy for decoding type t from the given file format.
func decodingOf(t reflect.Type, format traits.Format) decoding {
	has := methodsOf(t)
	if !has.unmarshals() || t == timeType {
		return byDefault
	}
	supported := [...]bool{byCopy: true, byUnmarshalJSON: has.json, byUnmarshalText: has.text, byUnmarshalCSV: has.csv}
	for _, method := range decodingOrder[format] {
		if supported[method] {
			return method
		}
	}
	return byDefault
}

// copiedItemOf returns the innermost element type of t and the number of lists around it: for [][]int, int and 2.
// A list type with Unmarshal methods counts as a list only if the format ignores those methods. So []net.IP
// yields byte and 2 for Parquet, but net.IP and 1 for JSON. (innermostItem always stops at net.IP.)
func copiedItemOf(t reflect.Type, format traits.Format) (item reflect.Type, depth int) {
	item, depth = innermostItem(t)
	for isListType(item) && decodingOf(item, format) == byCopy && depth < maxDimensions {
		inner, innerDepth := innermostItem(item.Elem())
		item, depth = inner, depth+1+innerDepth
	}
	return item, depth
}

// formatSetter returns the setter that decodingOrder selects. It returns nil to request the default
// setter, which the caller chooses from the types of the field and the column.
func (s *scanner) formatSetter() setter {
	t := indirect(s.typ)
	switch decodingOf(t, s.format) {
	case byUnmarshalJSON:
		return s.callUnmarshalJSON
	case byUnmarshalCSV:
		return s.callWithCell
	case byUnmarshalText:
		if s.format == traits.CSV {
			return s.callWithCell
		}
		return nil // encoding/json calls UnmarshalText only for strings, and so does the default
	}
	return s.copyingSetter(t)
}

// copyingSetter returns a setter that bypasses the methods of t or of its elements. It returns nil if there
// are no methods to bypass, or if the value cannot be copied, as with a text column and an integer type.
func (s *scanner) copyingSetter(t reflect.Type) setter {
	methodOwner, _ := innermostItem(t) // for []net.IP: net.IP
	if decodingOf(methodOwner, s.format) != byCopy {
		return nil
	}
	item, depth := copiedItemOf(t, s.format) // for []net.IP: byte and 2
	isNumber := numberTypes[item.Kind()] != 0 && item != durationType
	if isNumericColumn := !s.isByteStringColumn(); isNumericColumn {
		if isNumber && s.matchesDepth(depth) {
			return s.setFromNumbers
		}
		return nil
	}
	switch {
	case s.columnKind == "json":
		return nil // the default JSON parser bypasses the methods itself
	case t.Kind() == reflect.String:
		return func(dst reflect.Value, row int) error {
			dst.SetString(string(s.rowOf(row).Data))
			return nil
		}
	case s.format == traits.CSV && (t.Kind() == reflect.Struct || t.Kind() == reflect.Slice):
		return func(dst reflect.Value, row int) error { // gocsv reads such a cell as JSON
			if cell := s.rowOf(row).Data; json.Valid(cell) {
				return unmarshal(dst, string(cell))
			}
			return setText(dst, string(s.rowOf(row).Data))
		}
	case isByteList(t) && s.columnKind != "string":
		return s.setFromNumbers // copies binary data as a list of uint8
	}
	return nil
}

// setNull stores a null in a field that cannot be nil. Like gocsv and encoding/json, it passes an empty
// cell or "null" to the field's Unmarshal method, if there is one.
func (s *scanner) setNull(dst reflect.Value, row int) error {
	if s.passesEmptyCell {
		return s.callWithCell(dst, row)
	}
	return setNullOf(dst, s.format)
}

// setNullOf stores a null that is not passed as an empty CSV cell. It calls UnmarshalJSON("null") if the
// format requires that. Otherwise, dst must be a type that can be nil, or a struct such as sql.NullString.
func setNullOf(dst reflect.Value, format traits.Format) error {
	if !canBeNil(dst.Type()) && decodingOf(dst.Type(), format) == byUnmarshalJSON {
		return unmarshal(dst, "null")
	}
	return setNull(dst) // the package-level function, which calls no Unmarshal method
}

// callWithCell passes the text of a CSV cell to UnmarshalCSV or UnmarshalText.
func (s *scanner) callWithCell(dst reflect.Value, row int) (err error) {
	var cell []byte
	switch {
	case s.isAbsent(row):
		// A null is an empty cell.
	case s.isByteStringColumn():
		cell = bytes.Clone(s.rowOf(row).Data)
	case len(s.values.Shape) > 0 || s.numbers.unit > 0: // a list or a time, whose text cannot be rebuilt
		return fmt.Errorf("cannot unmarshal into type %v: expected text, but the CSV column was parsed as %v; "+
			"set the column's type to \"string\" in Options.Types", dst.Type(), s.values.Field)
	default: // a number or a bool, whose JSON form serves as the cell's text
		if cell, err = s.appendJSON(nil, row); err != nil {
			return err
		}
	}
	if decodingOf(dst.Type(), s.format) == byUnmarshalCSV {
		err = dst.Addr().Interface().(csvUnmarshaler).UnmarshalCSV(string(cell))
	} else {
		err = dst.Addr().Interface().(encoding.TextUnmarshaler).UnmarshalText(cell)
	}
	if err != nil && !s.isByteStringColumn() {
		return fmt.Errorf("type %v failed to parse %q: %w; "+
			"to preserve the original CSV text, set the column's type to \"string\" in Options.Types",
			dst.Type(), cell, err)
	}
	return err
}

// callUnmarshalJSON passes a column's value, or the object that several columns came from, to UnmarshalJSON.
func (s *scanner) callUnmarshalJSON(dst reflect.Value, row int) error {
	text, err := s.appendJSON(nil, row)
	if err != nil {
		return err
	}
	return dst.Addr().Interface().(json.Unmarshaler).UnmarshalJSON(text)
}

// objectScanner returns a scanner that rebuilds a JSON object for m's UnmarshalJSON from the columns that start with prefix.
// For example, with the prefix "a.", the columns "a.x" and "a.y.z" become {"x": ..., "y": {"z": ...}}.
func (f *finder) objectScanner(m member, prefix string) (*scanner, error) {
	s := &scanner{member: m, finder: f, format: traits.JSON, isObject: true, fields: []*scanner{}}
	seen := map[string]bool{}
	for _, column := range f.batch.Layout.fields {
		path, ok := strings.CutPrefix(column.Name, prefix)
		if !ok {
			continue
		}
		key, _, isNested := strings.Cut(path, ".")
		name := column.Name
		newScanner := f.leafScanner
		if isNested {
			name = prefix + key + "."
			newScanner = f.objectScanner
		}
		if seen[name] {
			continue
		}
		seen[name] = true
		inner, err := newScanner(member{typ: reflect.TypeFor[any](), path: m.path, column: prefix + key}, name)
		if err != nil {
			return nil, err
		}
		inner.key = string(appendQuoted(nil, key))
		s.fields = append(s.fields, inner)
	}
	return s, nil
}

// appendJSON appends a row's value as JSON. An object leaves out the keys that are null.
func (s *scanner) appendJSON(text []byte, row int) (_ []byte, err error) {
	switch {
	case s.isObject:
		text = append(text, '{')
		start := len(text)
		for _, field := range s.fields {
			if field.isAbsent(row) {
				continue
			}
			if len(text) > start {
				text = append(text, ',')
			}
			text = append(text, field.key...)
			text = append(text, ':')
			if text, err = field.appendJSON(text, row); err != nil {
				return nil, err
			}
		}
		return append(text, '}'), nil
	case s.isByteStringColumn() && s.columnKind == "json":
		return append(text, s.rowOf(row).Data...), nil
	case s.isByteStringColumn():
		return appendQuoted(text, string(s.rowOf(row).Data)), nil
	}
	value, err := s.valueOf(row)
	if err != nil {
		return nil, err
	}
	if x, isFloat := value.(float64); isFloat {
		if math.IsNaN(x) || math.IsInf(x, 0) {
			return s.appendNonFinite(text, x)
		}
		if s.values.Type == Float32 {
			value = float32(x)
		}
	}
	encoded, err := json.Marshal(value)
	return append(text, encoded...), err
}

// appendNonFinite appends NaN or an infinity, which a CSV cell can hold, but valid JSON can't.
func (s *scanner) appendNonFinite(text []byte, x float64) ([]byte, error) {
	if s.format != traits.CSV {
		return nil, fmt.Errorf("cannot pass %v to UnmarshalJSON because it is not valid JSON; use a float64 field", x)
	}
	return strconv.AppendFloat(text, x, 'g', -1, 64), nil
}

// appendQuoted appends s as a JSON string.
func appendQuoted(text []byte, s string) []byte {
	buffer := bytes.NewBuffer(text)
	encoder := json.NewEncoder(buffer)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(s) // a string can't fail
	return bytes.TrimSuffix(buffer.Bytes(), []byte("\n"))
}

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

// formatOf returns f.format if the column occurs in files of that format, and otherwise the column's first format.
func (f *finder) formatOf(column string) traits.Format {
	formats := f.batch.Traits.FormatOf(column).Split()
	if slices.Contains(formats, f.format) {
		return f.format
	}
	return formats[0]
}

// scanMixed decodes a row of a dataset that mixes file formats. The row's own format is unknown, so it tries
// the finder for each format. At least one must succeed, and all that succeed must produce the same value.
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
		case !sameValue(dst, value, 0):
			return f.tree.differingMember(dst, value).sampleError(f.batch.Samples[row], fmt.Errorf(
				"the dataset mixes file formats, and the field's unmarshal methods return different values for %s and %s files; "+
					"scan each format separately, or use a type without unmarshal methods",
				firstSuccess.format, f.format))
		}
	}
	if firstSuccess == nil {
		return lastErr
	}
	return nil
}

// differingMember returns the first field in which two rows differ, or else the row itself.
func (t *tree) differingMember(a, b reflect.Value) *member {
	for i, field := range t.members {
		if !sameValue(a.Field(field.index), b.Field(field.index), 0) {
			return &t.members[i]
		}
	}
	return &t.member
}

// sameValue is like reflect.DeepEqual, but NaN equals NaN. It limits the recursion depth to handle cyclic values.
func sameValue(a, b reflect.Value, depth int) bool {
	if !a.IsValid() || !b.IsValid() { // a nil pointer or interface, or a missing map entry
		return a.IsValid() == b.IsValid()
	}
	if a.Type() != b.Type() {
		return false
	}
	if depth > 2*maxDimensions {
		return true
	}
	same := true
	switch a.Kind() {
	case reflect.Pointer:
		return a.Pointer() == b.Pointer() || sameValue(a.Elem(), b.Elem(), depth+1)
	case reflect.Interface:
		return sameValue(a.Elem(), b.Elem(), depth+1)
	case reflect.Struct:
		for i := 0; same && i < a.NumField(); i++ {
			same = sameValue(a.Field(i), b.Field(i), depth+1)
		}
	case reflect.Slice, reflect.Array:
		same = a.Len() == b.Len()
		for i := 0; same && i < a.Len(); i++ {
			same = sameValue(a.Index(i), b.Index(i), depth+1)
		}
	case reflect.Map:
		same = a.Len() == b.Len()
		for entry := a.MapRange(); same && entry.Next(); {
			same = sameValue(entry.Value(), b.MapIndex(entry.Key()), depth+1)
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
