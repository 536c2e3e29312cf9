package batch

import (
	"bytes"
	"encoding/json"
	"reflect"

	"github.com/shardfeed/shardfeed/internal/rows/traits"
)

// This file implements the setters that Scan uses. A setter decodes one row of a column into a struct field. Each
// scanner (see scan_column.go) chooses its setter once, from the Go type of its field (s.typ) and the type of its
// column.
//
// A column contains either numbers or byte strings. s.columnKind says what they represent, such as "string", "json",
// "binary" or "bool". A Go type has a "custom encoding" if it is stored as text or JSON, as time.Time is.

// A setter decodes one row of a column into dst.
type setter func(dst reflect.Value, row int) error

// chooseSetter selects the function that converts column values to the struct field's type and stores it in s.set,
// which stays nil if the types are incompatible. For numbers that need no conversion, it also enables direct copying.
func (s *scanner) chooseSetter() {
	// If the field has Unmarshal methods, the file format may require a setter that calls or bypasses them.
	if special := s.unmarshalerSetter(); special != nil {
		s.set = special
		return
	}
	if s.isByteStringColumn() {
		s.set = s.bytesSetter()
		return
	}
	s.set = s.numbersSetter()
	s.directCopySize = s.copyableSize()
}

// bytesSetter returns a function that decodes a text, JSON or binary column into the struct field, or nil if their
// types are incompatible.
func (s *scanner) bytesSetter() setter {
	if s.columnKind == "json" {
		return s.setFromJSON
	}
	t := indirect(s.typ)
	item, depth := innermostElem(t)      // for [][]int: int and 2
	itemKind, _ := tensorKindAndShape(t) // Invalid unless the items are numbers or bools
	isText := s.columnKind == "string"

	// A []byte receives the bytes unchanged. So does a []bool, unless the column is text.
	copiesBytes := itemKind == reflect.Uint8 || (itemKind == reflect.Bool && !isText)
	if copiesBytes && s.fitsListDepth(depth) {
		return s.setFromNumbers // reads the byte string as a list of numbers
	}
	if isPlainNumber(item) && depth == 0 {
		// A CSV column is read as text if no numeric type represents all its values exactly, as with 1e20 written in
		// full.
		isPlainFloat := (t.Kind() == reflect.Float32 || t.Kind() == reflect.Float64) && !isSQLScanner(t)
		if isPlainFloat && s.fileFormats == traits.CSV {
			return s.setFromFloatText
		}
		return nil // other text is never parsed as a number
	}
	if acceptsText(t) {
		return s.setFromText
	}
	// Interfaces and types with a custom encoding accept either text or JSON, so the column decides.
	acceptsEither := t.Kind() == reflect.Interface || hasCustomEncoding(t)
	if acceptsEither && isText {
		return s.setFromText
	}
	return s.setFromJSON // everything else, such as a struct, a map or a []string
}

// numbersSetter returns a function that decodes a numeric column into the struct field, or nil if their types are
// incompatible.
func (s *scanner) numbersSetter() setter {
	item, depth := innermostElem(indirect(s.typ))
	if item == timeType || item == durationType {
		isTimeColumn := s.numbers.unit > 0
		if isTimeColumn && s.fitsListDepth(depth) {
			return s.setFromNumbers
		}
		return nil
	}
	if isPlainNumber(item) && s.fitsListDepth(depth) {
		return s.setFromNumbers
	}
	isListOfScanners := depth > 0 && isSQLScanner(item)
	if item.Kind() == reflect.Interface || acceptsRawJSON(item) || isListOfScanners {
		return s.setViaJSON
	}
	return nil
}

// copyableSize returns the struct field's size in bytes if the field is a scalar number that can be copied from the
// column without conversion. Otherwise it returns 0.
func (s *scanner) copyableSize() int {
	isSingleNumber := isPlainNumber(s.typ) && len(s.values.Shape) == 0
	if !isSingleNumber || !s.numbers.isPlainConversion(s.typ) {
		return 0
	}
	field := reflect.New(s.typ).Elem()
	memory := rawBytes(field, s.values.Type) // empty if the types differ
	return len(memory)
}

// isPlainNumber reports whether t is a numeric or boolean type without a custom text or JSON encoding.
func isPlainNumber(t reflect.Type) bool { return numberTypes[t.Kind()] != 0 && !hasCustomEncoding(t) }

// fitsListDepth reports whether a Go type with depth levels of nested lists can store a row.
// A type with fewer levels than the column receives the inner dimensions flattened. For example, a row of shape
// [28 28] fits a [][]uint8 (depth 2) or a []uint8 (depth 1), but not a uint8 (depth 0).
func (s *scanner) fitsListDepth(depth int) bool {
	dimensions := len(s.values.Shape)
	if depth == 0 {
		return dimensions == 0
	}
	return depth <= dimensions
}

// setFromText decodes the string in the given row into dst.
func (s *scanner) setFromText(dst reflect.Value, row int) error {
	return setTextOrNull(dst, string(s.rowView(row).Data))
}

// setFromFloatText parses the string in the given row as a floating-point number and stores it in dst.
func (s *scanner) setFromFloatText(dst reflect.Value, row int) error {
	for dst.Kind() == reflect.Pointer {
		dst = allocElem(dst)
	}
	return parseNumber(dst, string(s.rowView(row).Data))
}

// isFromTextFile reports whether a row is known to come from a JSON or CSV file.
func (s *scanner) isFromTextFile(row int) bool {
	if s.fileFormats.IsText() {
		return true
	}
	b := s.rowScanner.batch
	if len(b.Sources) != s.values.Rows {
		return false
	}
	source, formats := b.Sources[row], b.Traits.SourceFormats
	isKnownSource := source >= 0 && source < len(formats)
	return isKnownSource && formats[source].IsText()
}

// setFromNumbers sets dst to the given row's value, which is a number or a list of numbers.
func (s *scanner) setFromNumbers(dst reflect.Value, row int) error {
	s.numbers.wasText = s.isFromTextFile(row)
	if len(s.values.Shape) == 0 {
		return s.numbers.set(dst, s.rowView(row).Data)
	}
	return s.numbers.setList(dst, s.rowView(row), s.nullMask(row))
}

// setFromJSON parses the given row of the column as JSON and stores the result in dst.
func (s *scanner) setFromJSON(dst reflect.Value, row int) error {
	p := jsonParser{encodings: s.encodings, scale: s.scale, format: s.format}
	p.NonFinite = s.columnKind == "json" // accept NaN and Infinity
	if s.wasJSONText(row) {
		p.format = traits.JSON // follow the rules of encoding/json, not those of the file's format
	}
	return p.parse(dst, string(s.rowView(row).Data))
}

// wasJSONText reports whether the value in the given row was stored as JSON text in a CSV, Parquet or Arrow file, as
// opposed to a native list, map or struct that was converted to JSON during reading.
func (s *scanner) wasJSONText(row int) bool {
	if s.format != traits.Binary { // Binary stands for the typed file formats, such as Parquet and Arrow
		return s.format == traits.CSV
	}
	// The conversion only produces arrays and objects, in columns of the kind "json". Anything else was text.
	data := s.rowView(row).Data
	isArrayOrObject := len(data) > 0 && (data[0] == '[' || data[0] == '{')
	return s.columnKind != "json" || !isArrayOrObject
}

// setViaJSON converts the value in the given row by encoding it as JSON and decoding the result into dst. It is used
// for destinations that cannot hold numbers directly, such as interfaces and json.Unmarshalers.
func (s *scanner) setViaJSON(dst reflect.Value, row int) error {
	value, err := s.driverValue(row)
	if err != nil {
		return err
	}
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	p := jsonParser{format: s.format}
	return p.parse(dst, string(text))
}

// setViaSQLScanner passes the value in the given row to the Scan method of dst, which must implement sql.Scanner.
func (s *scanner) setViaSQLScanner(dst reflect.Value, row int) error {
	value, err := s.driverValue(row)
	if err != nil {
		return err
	}
	return callSQLScanner(dst, value)
}

// driverValue returns the value in the given row using the types of a database/sql driver, such as int64, string or
// time.Time. A list is returned as a slice of pointers, in which nil represents null.
func (s *scanner) driverValue(row int) (any, error) {
	var t reflect.Type
	switch {
	case s.columnKind == "string":
		return string(s.rowView(row).Data), nil
	case s.isByteStringColumn() || s.columnKind == "binary":
		return bytes.Clone(s.rowView(row).Data), nil
	case s.columnKind == "bool" || s.values.Bool:
		t = reflect.TypeFor[bool]()
	case s.numbers.unit > 0: // only times and durations have a unit
		t = timeType
	case s.values.Type == Uint64:
		t = reflect.TypeFor[uint64]()
	case s.values.Type > Uint64: // the floating-point types
		t = reflect.TypeFor[float64]()
	default:
		t = reflect.TypeFor[int64]()
	}
	// Use a pointer so that a value can be null, and add one slice level per dimension.
	t = reflect.PointerTo(t)
	for range s.values.Shape {
		t = reflect.SliceOf(t)
	}
	value := reflect.New(t).Elem()
	if err := s.setFromNumbers(value, row); err != nil {
		return nil, err
	}
	return reflect.Indirect(value).Interface(), nil
}
