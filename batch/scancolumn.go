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

// columnScanner is the part of a scanner that reads one column.
type columnScanner struct {
	position  int // in the layout
	values    Column
	nulls     []Null
	holds     string // from Batch.Kinds
	filled    bool   // whether the options have a value for its nulls
	encodings traits.Encodings
	numbers   numberFormat

	passesEmptyCell bool // whether a null goes to the member's method, as an empty cell of CSV

	size int                                   // in bytes, if the member is a number that can be copied without a check
	set  func(to reflect.Value, row int) error // nil if the column doesn't suit the member
}

// leafScanner returns the scanner for a member that has one column.
func (f *finder) leafScanner(m member, column string) (*scanner, error) {
	b := f.batch
	s := &scanner{member: m, finder: f}
	s.values = b.Column(column)
	s.position = b.Layout.index(column)
	s.holds = b.Kinds[column]
	s.filled = b.Traits.Filled[column] || b.Traits.FilledText[column]
	if s.isBytes() {
		s.filled = s.filled || b.Traits.FilledText["*"]
	} else {
		s.filled = s.filled || b.Traits.Filled["*"]
	}
	s.encodings = b.Traits.Encodings[column].WithFormat(traits.Unknown)
	s.format = f.formatOf(column)
	if s.format == traits.Binary && m.isJSONInParquet {
		s.format = traits.JSON // parquet-go reads such a field with encoding/json
	}
	if way := decodingOf(m.typ, s.format); s.format == traits.CSV {
		s.passesEmptyCell = way == byUnmarshalCSV || way == byUnmarshalText
	}
	s.numbers = numberFormat{typ: s.values.Type, unit: b.Traits.Units[column], scale: m.scale, encoding: s.encodings[""]}
	s.omitsEmpty = m.omitsEmpty || b.Traits.Tag == "csv" && m.typ.Kind() == reflect.String
	if item, _ := itemOf(m.typ); item == durationType && s.numbers.unit == 0 && b.Traits.Tag != "" {
		s.numbers.unit = time.Nanosecond
	}
	if m.isQuoted && b.Traits.Tag == "json" && s.holds == "string" {
		s.holds = "json"
	}
	s.chooseSetter()
	if hasText := b.Traits.HasText; s.set == nil && indirect(m.typ).Kind() == reflect.String && !isSQLScanner(indirect(m.typ)) && hasText != nil && hasText(column) {
		return nil, s.mismatch()
	}
	f.leaves = append(f.leaves, s)
	return s, nil
}

// bind takes the column of a batch. It fails if that has values which can't suit the member.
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

func (s *scanner) mismatch() error {
	return fmt.Errorf("batch: field %s of type %v is incompatible with column %v; change the field's type, or set Options.Types for a CSV file", s.path, s.typ, s.values.Field)
}

// isBytes reports whether a row is text or bytes. They become wider numbers only if they are known to be numbers,
// because the text "12" would give 49 and 50.
func (s *scanner) isBytes() bool {
	return s.values.Type == Uint8 && len(s.values.Shape) == 1 && s.values.Ragged() && s.holds != "number" && s.holds != "bool"
}

// fitsDepth reports whether a type with so many nested lists can hold a row.
func (s *scanner) fitsDepth(depth int) bool {
	dimensions := len(s.values.Shape)
	return depth <= dimensions && (depth == 0) == (dimensions == 0)
}

// chooseSetter sets s.set and s.size.
func (s *scanner) chooseSetter() {
	if s.set = s.formatSetter(); s.set != nil {
		return
	}
	t := indirect(s.typ)
	item, depth := itemOf(t)
	kind, _ := tensorOf(t)
	dimensions := len(s.values.Shape)
	isTime := item == timeType || item == durationType
	isNumber := numberTypes[item.Kind()] != 0 && !hasEncoding(item)
	fitsShape := s.fitsDepth(depth)
	switch {
	case s.isBytes() && s.holds == "json":
		s.set = s.setFromJSON
	case s.isBytes() && fitsShape && (kind == reflect.Uint8 || kind == reflect.Bool && s.holds != "string"):
		s.set = s.setFromNumbers
	case s.isBytes() && isNumber && depth == 0:
	case s.isBytes() && (takesText(t) || s.holds == "string" && (t.Kind() == reflect.Interface || hasEncoding(t))):
		s.set = func(to reflect.Value, row int) error { return setText(to, string(s.rowOf(row).Data)) }
	case s.isBytes():
		s.set = s.setFromJSON
	case fitsShape && (isNumber || isTime && s.numbers.unit > 0):
		s.set = s.setFromNumbers
		if dimensions == 0 && s.numbers.isPlainFor(item) {
			s.size = len(memoryOf(reflect.New(s.typ).Elem(), s.values.Type))
		}
	case !isTime && (item.Kind() == reflect.Interface || parsesJSON(item) || depth > 0 && isSQLScanner(item)):
		s.set = s.setThroughJSON
	}
}

// rowOf returns the values of a row, also of a single number.
func (s *scanner) rowOf(row int) Column {
	c := s.values
	if len(c.Shape) > 0 {
		return c.Row(row)
	}
	c.Data = c.Data[row*c.Type.Size():][:c.Type.Size()]
	return c
}

func (s *scanner) nullsIn(row int) []bool {
	if s.nulls == nil {
		return nil
	}
	return s.nulls[row].Values
}

// hasValues reports whether a row has more than nulls and empty lists.
func (s *scanner) hasValues(row int) bool {
	nulls := s.nullsIn(row)
	return !s.isNull(row) && (s.isBytes() || len(s.rowOf(row).Data) > 0) && (nulls == nil || slices.Contains(nulls, false))
}

// hasFill reports whether a null row has a fill value that suits the member. A program's own batch may have one too.
func (s *scanner) hasFill(row int) bool {
	data := s.rowOf(row).Data
	return s.set != nil && len(data) > 0 && (s.filled || slices.Max(data) > 0)
}

func (s *scanner) scanColumn(to reflect.Value, row int) error {
	if s.set != nil {
		if err := s.set(to, row); err == nil || !isSQLScanner(to.Type()) || s.holds == "json" {
			return err
		}
	}
	if !isSQLScanner(to.Type()) {
		return s.setThroughJSON(to, row) // it has no values
	}
	value, err := s.valueOf(row)
	if err != nil {
		return err
	}
	return setSQLScanner(to, value)
}

func (s *scanner) setFromNumbers(to reflect.Value, row int) error {
	if len(s.values.Shape) == 0 {
		return s.numbers.set(to, s.rowOf(row).Data)
	}
	return s.numbers.setList(to, s.rowOf(row), s.nullsIn(row))
}

// isConverted reports whether a row's JSON may have been made from a list, a map or a struct of a binary file.
func (s *scanner) isConverted(row int) bool {
	data := s.rowOf(row).Data
	return s.holds == "json" && len(data) > 0 && (data[0] == '[' || data[0] == '{')
}

func (s *scanner) setFromJSON(to reflect.Value, row int) error {
	p := parser{encodings: s.encodings, scale: s.scale, format: s.format}
	p.NonFinite = s.holds == "json"
	// A binary file's lists and maps are converted to JSON. Any other JSON, and all JSON in a CSV cell, was written as such.
	if s.format == traits.CSV || s.format == traits.Binary && !s.isConverted(row) {
		p.format = traits.JSON
	}
	return p.parse(to, string(s.rowOf(row).Data))
}

// setThroughJSON gives numbers to a type that takes them only as JSON.
func (s *scanner) setThroughJSON(to reflect.Value, row int) error {
	value, err := s.valueOf(row)
	if err != nil {
		return err
	}
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	p := parser{format: s.format}
	return p.parse(to, string(text))
}

// valueOf returns a row as a driver of database/sql would. Lists become slices of pointers.
func (s *scanner) valueOf(row int) (any, error) {
	t := reflect.TypeFor[int64]()
	switch {
	case s.holds == "string":
		return string(s.rowOf(row).Data), nil
	case s.isBytes() || s.holds == "binary":
		return bytes.Clone(s.rowOf(row).Data), nil
	case s.holds == "bool" || s.values.Bool:
		t = reflect.TypeFor[bool]()
	case s.numbers.unit > 0:
		t = timeType
	case s.values.Type == Uint64:
		t = reflect.TypeFor[uint64]()
	case s.values.Type > Uint64:
		t = reflect.TypeFor[float64]()
	}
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
