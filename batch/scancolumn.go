package batch

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/shardfeed/shardfeed/internal/rows/traits"
)

// A columnScanner holds the state that Scan uses to decode one column into one struct field.
// It is embedded in scanner, next to the member that describes the field: its Go type (typ), its
// name for error messages (path), and its tag options, such as omitsEmpty and isQuoted.
//
// Decoding has three phases: leafScanner chooses a conversion function (the setter) once, bind
// attaches each new batch, and scanColumn calls the setter for each row.
type columnScanner struct {
	position   int              // column index in the batch's layout
	values     Column           // the column in the current batch
	nulls      []Null           // one per row; nil if the column has no nulls in the current batch
	columnKind string           // logical type from Batch.Kinds, such as "string" or "json"; "" if unknown
	filled     bool             // Options.Fill or FillText has a replacement for the column's nulls
	encodings  traits.Encodings // which values were decimals or binary in the file
	numbers    numberFormat     // converts the column's numbers to Go numbers, times or decimals

	passesEmptyCell bool // a null is passed to the field's Unmarshal method as an empty CSV cell

	directCopySize int    // byte size of the field, if it is a number that can be copied without conversion; otherwise 0
	set            setter // nil if the column's type is incompatible with the field
}

// A setter decodes one row of a column into dst.
type setter func(dst reflect.Value, row int) error

// leafScanner returns a scanner that reads field m from the named column.
func (f *finder) leafScanner(m member, column string) (*scanner, error) {
	b := f.batch
	s := &scanner{member: m, finder: f}
	s.values = b.Column(column)
	s.position = b.Layout.index(column)
	s.columnKind = b.Kinds[column]
	s.filled = s.isFillConfigured(&b.Traits)
	// Shards store a column's file format as an extra entry of its encodings. WithFormat(Unknown) removes it.
	s.encodings = b.Traits.Encodings[column].WithFormat(traits.Unknown)
	s.format = f.formatOf(column)
	s.numbers = numberFormat{
		typ:      s.values.Type,
		unit:     b.Traits.Units[column],
		scale:    m.scale,
		encoding: s.encodings[""], // the empty path stands for the column itself
	}
	s.applyFormatRules(b.Traits.Tag) // may override the format, column kind and time unit set above
	s.chooseSetter()
	// A type mismatch is normally reported later, by bind, and only if the column has non-null values.
	// Report it now if a string field would silently lose CSV text, such as "NA", that was parsed as null.
	incompatible := s.set == nil
	if incompatible && s.wouldLoseText(&b.Traits) {
		return nil, s.mismatch()
	}
	f.leaves = append(f.leaves, s)
	return s, nil
}

// isFillConfigured reports whether the user set a fill value for the column, by name or with the wildcard "*".
func (s *scanner) isFillConfigured(t *traits.Traits) bool {
	if name := s.values.Name; t.Filled[name] || t.FilledText[name] {
		return true
	}
	if s.isByteStringColumn() {
		return t.FilledText["*"]
	}
	return t.Filled["*"]
}

// applyFormatRules makes the scanner follow the conventions of the Go library for the file's format.
//
// Rules about Unmarshal methods depend on s.format, the format that the column originally came from
// (traits.Binary means Parquet or Arrow). The other rules depend on formatTag, the struct tag for the
// files being read now: "json", "parquet" or "csv", or "" if they have none, as with shards.
func (s *scanner) applyFormatRules(formatTag string) {
	// parquet-go decodes a field that has its "json" option with encoding/json.
	if s.format == traits.Binary && s.isJSONInParquet {
		s.format = traits.JSON
	}
	// gocsv calls Unmarshal methods even for empty cells.
	if s.format == traits.CSV {
		method := decodingOf(s.typ, s.format)
		s.passesEmptyCell = method == byUnmarshalCSV || method == byUnmarshalText
	}
	// CSV cannot distinguish an empty string from null.
	if formatTag == "csv" && s.typ.Kind() == reflect.String {
		s.omitsEmpty = true
	}
	// In all three formats, a plain integer read into a time.Duration counts nanoseconds.
	item, _ := innermostItem(s.typ)
	isUnitlessDuration := item == durationType && s.numbers.unit == 0
	if isUnitlessDuration && formatTag != "" {
		s.numbers.unit = time.Nanosecond
	}
	// With the "string" option, encoding/json stores a value's JSON inside a string.
	isJSONString := formatTag == "json" && s.columnKind == "string"
	if s.isQuoted && isJSONString {
		s.columnKind = "json"
	}
}

// wouldLoseText reports whether reading a non-text CSV column into this field would silently lose text.
// For example, if every cell is "NA", the column is all null, and a string field would receive "" instead.
func (s *scanner) wouldLoseText(t *traits.Traits) bool {
	field := indirect(s.typ)
	if field.Kind() != reflect.String || isSQLScanner(field) {
		return false
	}
	return t.HasText != nil && t.HasText(s.values.Name)
}

// bind points the scanner at its column in b. A column of an incompatible type is an error only if it
// contains values, because the type of an all-null column is arbitrary.
func (s *scanner) bind(b *Batch) error {
	s.values = b.Layout.At(b.Slab, s.position)
	s.nulls = b.Nulls[s.values.Name]
	if s.set != nil || isSQLScanner(indirect(s.typ)) {
		return nil
	}
	for row := range s.values.Rows {
		if s.hasValues(row) {
			return s.mismatch()
		}
	}
	return nil
}

// mismatch returns the error for a column whose type is incompatible with the field.
func (s *scanner) mismatch() error {
	return fmt.Errorf("batch: field %s of type %v is incompatible with column %v; "+
		"change the field's type, or set Options.Types for a CSV file", s.path, s.typ, s.values.Field)
}

// isByteStringColumn reports whether each row is a byte string (text, JSON or binary data). A variable-length uint8
// column counts as one unless it is known to be numeric, so that the text "12" is never read as []int{49, 50}.
func (s *scanner) isByteStringColumn() bool {
	if s.values.Type != Uint8 || len(s.values.Shape) != 1 {
		return false
	}
	return s.values.Ragged() && s.columnKind != "number" && s.columnKind != "bool"
}

// matchesDepth reports whether a Go type with depth levels of nested lists can store a row.
// A type with fewer levels than the column receives the inner dimensions flattened.
func (s *scanner) matchesDepth(depth int) bool {
	dimensions := len(s.values.Shape)
	if depth == 0 {
		return dimensions == 0
	}
	return depth <= dimensions
}

// chooseSetter sets s.set and s.directCopySize from the types of the field and the column.
func (s *scanner) chooseSetter() {
	if s.set = s.formatSetter(); s.set != nil {
		return // the field has Unmarshal methods, and the file format decides how to use them
	}
	if s.isByteStringColumn() {
		s.set = s.bytesSetter()
	} else {
		s.set, s.directCopySize = s.numbersSetter()
	}
}

// bytesSetter returns the setter for a column of byte strings, or nil if the field is incompatible.
func (s *scanner) bytesSetter() setter {
	if s.columnKind == "json" {
		return s.setFromJSON
	}
	t := indirect(s.typ)
	item, depth := innermostItem(t) // for [][]int: int and 2
	itemKind, _ := tensorOf(t)      // Invalid unless the items are numbers or bools
	isText := s.columnKind == "string"

	// A []byte receives the bytes unchanged. So does a []bool, unless the column is text.
	copiesBytes := itemKind == reflect.Uint8 || (itemKind == reflect.Bool && !isText)
	if copiesBytes && s.matchesDepth(depth) {
		return s.setFromNumbers
	}
	if isPlainNumber(item) && depth == 0 {
		return nil // text is never parsed as a number
	}
	if acceptsText(t) {
		return s.setFromText
	}
	// Interfaces and types with their own encoding accept either text or JSON, so the column decides.
	acceptsEither := t.Kind() == reflect.Interface || hasOwnEncoding(t)
	if acceptsEither && isText {
		return s.setFromText
	}
	return s.setFromJSON // everything else, such as a struct, a map or a []string
}

// numbersSetter returns the setter for a numeric column, or nil if the field is incompatible.
// It also returns the value for s.directCopySize.
func (s *scanner) numbersSetter() (set setter, size int) {
	item, depth := innermostItem(indirect(s.typ))
	if item == timeType || item == durationType {
		isTimeColumn := s.numbers.unit > 0
		if isTimeColumn && s.matchesDepth(depth) {
			return s.setFromNumbers, 0
		}
		return nil, 0
	}
	if isPlainNumber(item) && s.matchesDepth(depth) {
		if depth == 0 && s.numbers.isPlainFor(item) {
			field := reflect.New(s.typ).Elem()
			size = len(memoryOf(field, s.values.Type)) // 0 if the field and the column have different types
		}
		return s.setFromNumbers, size
	}
	isListOfScanners := depth > 0 && isSQLScanner(item)
	if item.Kind() == reflect.Interface || parsesJSON(item) || isListOfScanners {
		return s.setThroughJSON, 0
	}
	return nil, 0
}

// isPlainNumber reports whether t is a number or a bool without its own text or JSON encoding.
func isPlainNumber(t reflect.Type) bool { return numberTypes[t.Kind()] != 0 && !hasOwnEncoding(t) }

// rowOf returns the part of the column that belongs to one row.
func (s *scanner) rowOf(row int) Column {
	c := s.values
	if len(c.Shape) > 0 {
		return c.Row(row)
	}
	c.Data = c.Data[row*c.Type.Size():][:c.Type.Size()]
	return c
}

// nullsIn returns a null flag for each value in a row, or nil if there are no flags.
func (s *scanner) nullsIn(row int) []bool {
	if s.nulls == nil {
		return nil
	}
	return s.nulls[row].Values
}

// hasValues reports whether a row contains anything other than nulls and empty lists.
func (s *scanner) hasValues(row int) bool {
	if s.isNull(row) {
		return false
	}
	if !s.isByteStringColumn() && len(s.rowOf(row).Data) == 0 {
		return false // an empty list; an empty string does count as a value
	}
	nulls := s.nullsIn(row)
	return nulls == nil || slices.Contains(nulls, false)
}

// hasFill reports whether a null row contains a fill value that the field can store.
func (s *scanner) hasFill(row int) bool {
	data := s.rowOf(row).Data
	if s.set == nil || len(data) == 0 {
		return false
	}
	// A batch built by user code has no fill options, so any non-zero data also counts as a fill value.
	return s.filled || slices.Max(data) > 0
}

// scanColumn decodes one row into dst. If there is no setter or the setter fails, it falls back on
// dst's sql.Scanner method.
func (s *scanner) scanColumn(dst reflect.Value, row int) error {
	if s.set == nil {
		if isSQLScanner(dst.Type()) {
			return s.setThroughSQLScanner(dst, row)
		}
		return s.setThroughJSON(dst, row) // bind has checked that the row has only nulls and empty lists
	}
	err := s.set(dst, row)
	// For a JSON column, the parser has its own fallback for sql.Scanner.
	if err != nil && isSQLScanner(dst.Type()) && s.columnKind != "json" {
		return s.setThroughSQLScanner(dst, row)
	}
	return err
}

// setThroughSQLScanner passes a row to dst's sql.Scanner method.
func (s *scanner) setThroughSQLScanner(dst reflect.Value, row int) error {
	value, err := s.valueOf(row)
	if err != nil {
		return err
	}
	return setSQLScanner(dst, value)
}

// setFromText is the setter that decodes a row as text.
func (s *scanner) setFromText(dst reflect.Value, row int) error {
	return setText(dst, string(s.rowOf(row).Data))
}

// setFromNumbers is the setter that copies a row's number or list of numbers.
func (s *scanner) setFromNumbers(dst reflect.Value, row int) error {
	if len(s.values.Shape) == 0 {
		return s.numbers.set(dst, s.rowOf(row).Data)
	}
	return s.numbers.setList(dst, s.rowOf(row), s.nullsIn(row))
}

// isJSONContainer reports whether a row is a JSON array or object. In a binary file (Parquet or Arrow),
// such a row may be a native list, map or struct that was converted to JSON when the file was read.
func (s *scanner) isJSONContainer(row int) bool {
	data := s.rowOf(row).Data
	if s.columnKind != "json" || len(data) == 0 {
		return false
	}
	return data[0] == '[' || data[0] == '{'
}

// setFromJSON is the setter that parses a row as JSON.
func (s *scanner) setFromJSON(dst reflect.Value, row int) error {
	p := parser{encodings: s.encodings, scale: s.scale, format: s.format}
	p.NonFinite = s.columnKind == "json" // accept NaN and Infinity
	// JSON that was stored as text in the file follows the rules of encoding/json. In a CSV file, all JSON
	// is of this kind. In a Parquet or Arrow file, an array or object may have been converted from a native
	// list or struct, so it keeps the rules of that format.
	authoredInBinary := s.format == traits.Binary && !s.isJSONContainer(row)
	if s.format == traits.CSV || authoredInBinary {
		p.format = traits.JSON
	}
	return p.parse(dst, string(s.rowOf(row).Data))
}

// setThroughJSON encodes a row as JSON and parses that into dst, for types that cannot store numbers directly.
func (s *scanner) setThroughJSON(dst reflect.Value, row int) error {
	value, err := s.valueOf(row)
	if err != nil {
		return err
	}
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	p := parser{format: s.format}
	return p.parse(dst, string(text))
}

// valueOf returns a row as the Go value that a database/sql driver would use. Lists become slices of pointers.
func (s *scanner) valueOf(row int) (any, error) {
	var t reflect.Type
	switch {
	case s.columnKind == "string":
		return string(s.rowOf(row).Data), nil
	case s.isByteStringColumn() || s.columnKind == "binary":
		return bytes.Clone(s.rowOf(row).Data), nil
	case s.columnKind == "bool" || s.values.Bool:
		t = reflect.TypeFor[bool]()
	case s.numbers.unit > 0:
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
