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

// decoding is a way to set a value of a type that has unmarshaling methods.
type decoding byte

const (
	byDefault decoding = iota // as for a value whose format is unknown
	byCopy                    // as for the same type without methods
	byUnmarshalJSON
	byUnmarshalText
	byUnmarshalCSV
)

// decodingOrder is the table in the documentation of Scan. The first entry that a type supports applies.
var decodingOrder = map[traits.Format][]decoding{
	traits.JSON:   {byUnmarshalJSON, byUnmarshalText},
	traits.CSV:    {byUnmarshalCSV, byUnmarshalText, byCopy},
	traits.Binary: {byCopy},
}

// decodingOf returns how a value of the type t is set from a format.
func decodingOf(t reflect.Type, format traits.Format) decoding {
	has := methodsOf(t)
	if !has.unmarshals() || t == timeType {
		return byDefault
	}
	supported := [...]bool{byCopy: true, byUnmarshalJSON: has.json, byUnmarshalText: has.text, byUnmarshalCSV: has.csv}
	for _, way := range decodingOrder[format] {
		if supported[way] {
			return way
		}
	}
	return byDefault
}

// copiedItemOf is itemOf, but also looks into the lists whose methods don't apply to a format.
func copiedItemOf(t reflect.Type, format traits.Format) (item reflect.Type, depth int) {
	item, depth = itemOf(t)
	for isListType(item) && decodingOf(item, format) == byCopy && depth < mostDimensions {
		inner, innerDepth := itemOf(item.Elem())
		item, depth = inner, depth+1+innerDepth
	}
	return item, depth
}

// formatSetter returns the setter that decodingOrder asks for, or nil if the default applies.
func (s *scanner) formatSetter() func(to reflect.Value, row int) error {
	t := indirect(s.typ)
	switch decodingOf(t, s.format) {
	case byUnmarshalJSON:
		return s.callUnmarshalJSON
	case byUnmarshalCSV:
		return s.callWithCell
	case byUnmarshalText:
		if s.format == traits.CSV { // encoding/json passes only strings, as the default does
			return s.callWithCell
		}
		return nil
	}
	return s.copyingSetter(t)
}

// copyingSetter returns a setter that bypasses the methods of t or of its items. It returns nil if they have none,
// or if the column has another kind of value, such as a word for an integer.
func (s *scanner) copyingSetter(t reflect.Type) func(to reflect.Value, row int) error {
	item, depth := copiedItemOf(t, s.format)
	outerItem, _ := itemOf(t)
	if decodingOf(outerItem, s.format) != byCopy {
		return nil
	}
	isNumber := numberTypes[item.Kind()] != 0 && item != durationType
	if !s.isBytes() {
		if isNumber && s.fitsDepth(depth) {
			return s.setFromNumbers
		}
		return nil
	}
	switch {
	case s.holds == "json":
		return nil
	case t.Kind() == reflect.String:
		return func(to reflect.Value, row int) error {
			to.SetString(string(s.rowOf(row).Data))
			return nil
		}
	case s.format == traits.CSV && (t.Kind() == reflect.Struct || t.Kind() == reflect.Slice):
		return func(to reflect.Value, row int) error { // gocsv reads such a cell as JSON
			if cell := s.rowOf(row).Data; json.Valid(cell) {
				return unmarshal(to, string(cell))
			}
			return setText(to, string(s.rowOf(row).Data))
		}
	case isByteList(t) && s.holds != "string":
		return s.setFromNumbers
	}
	return nil
}

// setNull handles a null for a member that can't be nil. The libraries pass a null or an empty cell to a type's method.
func (s *scanner) setNull(to reflect.Value, row int) error {
	if s.passesEmptyCell {
		return s.callWithCell(to, row)
	}
	return setNullOf(to, s.format)
}

// setNullOf is setNull for a value of a format.
func setNullOf(to reflect.Value, format traits.Format) error {
	if !canBeNil(to.Type()) && decodingOf(to.Type(), format) == byUnmarshalJSON {
		return unmarshal(to, "null")
	}
	return setNull(to)
}

// callWithCell passes the text of a CSV cell to UnmarshalCSV or UnmarshalText.
func (s *scanner) callWithCell(to reflect.Value, row int) (err error) {
	var cell []byte
	switch {
	case s.isAbsent(row):
	case s.isBytes():
		cell = bytes.Clone(s.rowOf(row).Data)
	case len(s.values.Shape) > 0 || s.numbers.unit > 0:
		return fmt.Errorf("type %v can only be decoded from CSV text, but the column is %v; set the column's type to \"string\" in Options.Types", to.Type(), s.values.Field)
	default:
		if cell, err = s.appendJSON(nil, row); err != nil {
			return err
		}
	}
	if decodingOf(to.Type(), s.format) == byUnmarshalCSV {
		err = to.Addr().Interface().(csvUnmarshaler).UnmarshalCSV(string(cell))
	} else {
		err = to.Addr().Interface().(encoding.TextUnmarshaler).UnmarshalText(cell)
	}
	if err != nil && !s.isBytes() {
		return fmt.Errorf("type %v failed to parse %q: %w; to preserve the original CSV text, set the column's type to \"string\" in Options.Types", to.Type(), cell, err)
	}
	return err
}

// callUnmarshalJSON passes a column's value, or the object that several columns came from, to UnmarshalJSON.
func (s *scanner) callUnmarshalJSON(to reflect.Value, row int) error {
	text, err := s.appendJSON(nil, row)
	if err != nil {
		return err
	}
	return to.Addr().Interface().(json.Unmarshaler).UnmarshalJSON(text)
}

// objectScanner returns the scanner for a member whose UnmarshalJSON gets all columns with a prefix as one object.
func (f *finder) objectScanner(m member, prefix string) (*scanner, error) {
	s := &scanner{member: m, finder: f, format: traits.JSON, isObject: true, fields: []*scanner{}}
	seen := map[string]bool{}
	for _, column := range f.batch.Layout.fields {
		path, ok := strings.CutPrefix(column.Name, prefix)
		key, _, isNested := strings.Cut(path, ".")
		name, newScanner := column.Name, f.leafScanner
		if isNested {
			name, newScanner = prefix+key+".", f.objectScanner
		}
		if !ok || seen[name] {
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
			if text, err = field.appendJSON(append(append(text, field.key...), ':'), row); err != nil {
				return nil, err
			}
		}
		return append(text, '}'), nil
	case s.isBytes() && s.holds == "json":
		return append(text, s.rowOf(row).Data...), nil
	case s.isBytes():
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
		all = append(all, b.Traits.FormatOf(column.Name).Split()...)
	}
	if all == nil {
		return b.Traits.Format.Split()
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// formatOf returns the format to assume for a column. That is the finder's format, unless the column never has it.
func (f *finder) formatOf(column string) traits.Format {
	formats := f.batch.Traits.FormatOf(column).Split()
	if slices.Contains(formats, f.format) {
		return f.format
	}
	return formats[0]
}

// scanMixed scans a row that may come from any of several formats, with a finder for each. The formats that can
// read the row must agree.
func scanMixed(finders []*finder, to reflect.Value, row int) (err error) {
	var first *finder
	for _, f := range finders {
		value := reflect.New(to.Type()).Elem()
		switch failure := f.root.scan(value, row); {
		case failure != nil:
			err = failure
		case first == nil:
			first = f
			to.Set(value)
		case !sameValue(to, value, 0):
			return f.tree.differingMember(to, value).fail(f.batch.Samples[row], fmt.Errorf(
				"the dataset mixes file formats, and this type decodes to different values for %s and %s data; scan each format separately, or use a type without unmarshal methods",
				first.format, f.format))
		}
	}
	if first != nil {
		return nil
	}
	return err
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

// sameValue is like reflect.DeepEqual, but NaN equals NaN. It doesn't look deeper than any column nests, which ends a cycle.
func sameValue(a, b reflect.Value, depth int) bool {
	if !a.IsValid() || !b.IsValid() || a.Type() != b.Type() {
		return !a.IsValid() && !b.IsValid()
	}
	if depth > 2*mostDimensions {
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
