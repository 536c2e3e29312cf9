package batch

import (
	"bytes"
	"encoding"
	"encoding/json"
	"fmt"
	"reflect"

	"github.com/shardfeed/shardfeed/internal/rows/traits"
)

// This file handles fields whose types have Unmarshal methods. Scan calls the same method that the
// usual Go library for the file's format would call: encoding/json for JSON, gocsv for CSV, and parquet-go for
// Parquet and Arrow (traits.Binary). parquet-go ignores the methods.
//
// A scanner decodes one field, of type s.typ. A setter is the function that it calls for each row of its column.
// A column contains either numbers or byte strings, which may be text, JSON or binary data (see s.columnKind).

// A decodeStrategy selects how to decode a value whose type has unmarshal methods.
type decodeStrategy byte

const (
	byDefault         decodeStrategy = iota // no format-specific rule: the types of the field and the column decide
	byIgnoringMethods                       // ignore the methods and set the underlying value
	byUnmarshalJSON
	byUnmarshalText
	byUnmarshalCSV
)

// strategiesByFormat lists the strategies for each format. The first one that a type supports applies, or else
// byDefault.
var strategiesByFormat = map[traits.Format][]decodeStrategy{
	traits.JSON:   {byUnmarshalJSON, byUnmarshalText},
	traits.CSV:    {byUnmarshalCSV, byUnmarshalText, byIgnoringMethods},
	traits.Binary: {byIgnoringMethods},
}

// chooseDecodeStrategy determines which unmarshal method of type t, if any, should decode data from the given file
// format.
func chooseDecodeStrategy(t reflect.Type, format traits.Format) decodeStrategy {
	methods := unmarshalersOf(t)
	if !methods.hasUnmarshaler() || t == timeType {
		return byDefault
	}
	supported := [...]bool{
		byIgnoringMethods: true, byUnmarshalJSON: methods.json, byUnmarshalText: methods.text,
		byUnmarshalCSV: methods.csv,
	}
	for _, method := range strategiesByFormat[format] {
		if supported[method] {
			return method
		}
	}
	return byDefault
}

// unmarshalerSetter returns a decoding function that calls or bypasses the field's custom unmarshal methods, as the
// source file's format requires. It returns nil if the default decoding applies.
func (s *scanner) unmarshalerSetter() setter {
	t := indirect(s.typ)
	switch chooseDecodeStrategy(t, s.format) {
	case byUnmarshalJSON:
		return s.callUnmarshalJSON
	case byUnmarshalCSV:
		return s.unmarshalCSVCell
	case byUnmarshalText:
		if s.format == traits.CSV {
			return s.unmarshalCSVCell
		}
		return nil // encoding/json calls UnmarshalText only for strings, and so does the default
	}
	// The format calls none of t's methods, but t or its elements may have methods that must be bypassed.
	return s.underlyingSetter(t)
}

// underlyingSetter returns a function that copies column data directly into a value of type t, bypassing the unmarshal
// methods of t or its elements. It returns nil if there are no methods to bypass, or if the data cannot be copied
// directly, as with a text column and an integer type.
func (s *scanner) underlyingSetter(t reflect.Type) setter {
	// Strip lists only as far as the first type with methods. For t = []net.IP, that is net.IP.
	unmarshalerType, _ := innermostElem(t)
	if chooseDecodeStrategy(unmarshalerType, s.format) != byIgnoringMethods {
		return nil // there are no methods to bypass
	}
	if s.isByteStringColumn() {
		return s.underlyingBytesSetter(t)
	}
	// This format ignores the methods, so now look inside that type too. A net.IP is a []byte, so the items of
	// []net.IP are bytes, at depth 2.
	item, depth := innermostElemForFormat(t, s.format)
	hasNumberKind := numberTypes[item.Kind()] != 0 // includes bool
	isNumber := hasNumberKind && item != durationType
	if isNumber && s.fitsListDepth(depth) { // the column has enough dimensions for the lists
		return s.setFromNumbers
	}
	return nil // the column's numbers cannot be copied directly into t
}

// underlyingBytesSetter returns a function that decodes a text or binary column into type t as if t had no unmarshal
// methods. For example, a named string type is set like a plain string. It returns nil if the default decoder should be
// used instead.
func (s *scanner) underlyingBytesSetter(t reflect.Type) setter {
	switch {
	case s.columnKind == "json":
		return nil // the default JSON parser bypasses the methods itself
	case t.Kind() == reflect.String:
		return func(dst reflect.Value, row int) error {
			dst.SetString(string(s.rowView(row).Data))
			return nil
		}
	case s.format == traits.CSV && (t.Kind() == reflect.Struct || t.Kind() == reflect.Slice):
		return func(dst reflect.Value, row int) error { // gocsv reads such a cell as JSON
			if cell := s.rowView(row).Data; json.Valid(cell) {
				return unmarshal(dst, string(cell))
			}
			return setText(dst, string(s.rowView(row).Data))
		}
	case isByteList(t) && s.columnKind != "string":
		return s.setFromNumbers // copies binary data as a list of uint8
	}
	return nil // the column's bytes cannot be copied directly into t
}

// innermostElemForFormat returns the innermost element type of t and its nesting depth. It unwraps a slice or array
// type with unmarshal methods only if the file format ignores those methods. For []net.IP, it returns (byte, 2) for
// Parquet, but (net.IP, 1) for JSON.
func innermostElemForFormat(t reflect.Type, format traits.Format) (item reflect.Type, depth int) {
	item, depth = innermostElem(t)
	for isListType(item) && chooseDecodeStrategy(item, format) == byIgnoringMethods && depth < maxDimensions {
		inner, innerDepth := innermostElem(item.Elem())
		item = inner
		depth += 1 + innerDepth // the list with the methods, and the lists inside it
	}
	return item, depth
}

// unmarshalCSVCell decodes the CSV cell in the given row by calling dst's UnmarshalCSV or UnmarshalText method.
func (s *scanner) unmarshalCSVCell(dst reflect.Value, row int) error {
	cell, err := s.cellText(row, dst.Type())
	if err != nil {
		return err
	}
	if chooseDecodeStrategy(dst.Type(), s.format) == byUnmarshalCSV {
		err = dst.Addr().Interface().(csvUnmarshaler).UnmarshalCSV(string(cell))
	} else {
		err = dst.Addr().Interface().(encoding.TextUnmarshaler).UnmarshalText(cell)
	}
	// The text of a number was rebuilt from its parsed value, so it may differ from the file, as in 7 for 007.
	if err != nil && !s.isByteStringColumn() {
		return fmt.Errorf("type %v failed to parse %q: %w; "+
			"to preserve the original CSV text, set the column's type to \"string\" in Options.Types",
			dst.Type(), cell, err)
	}
	return err
}

// cellText returns the text of the CSV cell in the given row, or nil if the cell is null. target is the destination
// type, used only in error messages.
func (s *scanner) cellText(row int, target reflect.Type) ([]byte, error) {
	switch {
	case s.isUnfilledNull(row): // a null that no fill value has replaced
		return nil, nil
	case s.isByteStringColumn():
		return bytes.Clone(s.rowView(row).Data), nil
	case len(s.values.Shape) > 0 || s.numbers.unit > 0: // a list or a time, whose text cannot be rebuilt
		return nil, fmt.Errorf("cannot unmarshal into type %v: expected text, but the CSV column was parsed as %v; "+
			"set the column's type to \"string\" in Options.Types", target, s.values.Field)
	}
	return s.appendJSON(nil, row) // a number or a bool, whose JSON form serves as the cell's text
}

// callUnmarshalJSON encodes the field's value in the given row as JSON and passes it to dst's UnmarshalJSON method.
func (s *scanner) callUnmarshalJSON(dst reflect.Value, row int) error {
	text, err := s.appendJSON(nil, row)
	if err != nil {
		return err
	}
	return dst.Addr().Interface().(json.Unmarshaler).UnmarshalJSON(text)
}

// scanNull decodes a null into dst, a field that cannot be nil. If the field has an unmarshal method, the method
// receives an empty cell for CSV or "null" for JSON, as it would from gocsv or encoding/json.
func (s *scanner) scanNull(dst reflect.Value, row int) error {
	if s.passesEmptyCell { // a CSV column, and a field with UnmarshalCSV or UnmarshalText
		return s.unmarshalCSVCell(dst, row)
	}
	return unmarshalNull(dst, s.format)
}

// unmarshalNull stores a null in dst. If the data comes from a JSON file and dst is a json.Unmarshaler that cannot be
// nil, it calls UnmarshalJSON("null"), as encoding/json does. Otherwise it returns an error unless dst is nullable,
// like a pointer or sql.NullString.
func unmarshalNull(dst reflect.Value, format traits.Format) error {
	if !canBeNil(dst.Type()) && chooseDecodeStrategy(dst.Type(), format) == byUnmarshalJSON {
		return unmarshal(dst, "null")
	}
	return setNull(dst)
}
