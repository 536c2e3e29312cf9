package batch

import (
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/shardfeed/shardfeed/internal/rows/traits"
)

// A columnScanner holds the state that Scan uses to decode one column into one struct field.
// It is embedded in scanner, next to the fieldInfo that describes the field: its Go type (typ), its
// name for error messages (path), and its tag options, such as omitEmpty and isQuoted.
//
// Decoding has three phases: newLeafScanner chooses a conversion function (a setter, see scan_setters.go) once,
// bind attaches each new batch, and scanColumn calls the setter for each row.
type columnScanner struct {
	columnIndex        int              // column index in the batch's layout
	values             Column           // the column in the current batch
	nulls              []Null           // one per row; nil if the column has no nulls in the current batch
	columnKind         string           // logical type from Batch.Kinds, such as "string" or "json"; "" if unknown
	hasFillValueOption bool             // Options.Fill or FillText has a replacement for the column's nulls
	encodings          traits.Encodings // which values were decimals or binary in the file
	fileFormats        traits.Format    // all formats that the column came from
	numbers            numberDecoder    // converts the column's numbers to Go numbers, times or decimals

	passesEmptyCell bool // a null is passed to the field's Unmarshal method as an empty CSV cell

	directCopySize int    // byte size of the field, if it is a number that can be copied without conversion; otherwise 0
	set            setter // nil if the column's type is incompatible with the field
}

// newLeafScanner returns a scanner that decodes the named column into the struct field fi.
func (rs *rowScanner) newLeafScanner(fi fieldInfo, column string) (*scanner, error) {
	b := rs.batch
	// Shards record a column's file format among its encodings. The scanner keeps the format in a field of its own.
	encodings := b.Traits.Encodings[column].WithFormat(traits.Unknown) // without the format
	s := &scanner{fieldInfo: fi, rowScanner: rs, format: rs.columnFormat(column)}
	s.columnScanner = columnScanner{
		columnIndex: b.Layout.columnIndex(column),
		values:      b.Column(column),
		columnKind:  b.Kinds[column],
		encodings:   encodings,
		fileFormats: b.Traits.FormatOf(column),
	}
	s.numbers = numberDecoder{
		typ:      s.values.Type,
		unit:     b.Traits.Units[column],
		scale:    fi.scale,
		encoding: encodings[""], // the empty path stands for the column itself
	}
	s.hasFillValueOption = s.isFillConfigured(&b.Traits)
	s.configureUnmarshalers()
	s.applyFormatConventions(b.Traits.Tag)
	s.chooseSetter()
	// A type mismatch is normally reported later, by bind, and only if the column has non-null values.
	// Report it now if a string field would silently lose CSV text, such as "NA", that was parsed as null.
	incompatible := s.set == nil
	if incompatible && s.wouldLoseText(&b.Traits) {
		return nil, s.typeMismatchError()
	}
	rs.leaves = append(rs.leaves, s)
	return s, nil
}

// isFillConfigured reports whether metadata shows that the user configured a replacement value for nulls in the
// scanner's column, either by column name or with the wildcard "*".
func (s *scanner) isFillConfigured(metadata *traits.Traits) bool {
	if name := s.values.Name; metadata.Filled[name] || metadata.FilledText[name] {
		return true
	}
	if s.isByteStringColumn() {
		return metadata.FilledText["*"]
	}
	return metadata.Filled["*"]
}

// configureUnmarshalers makes s call a field's unmarshal methods in the same cases as the gocsv and parquet-go
// libraries: for empty CSV cells, and for Parquet fields with the "json" tag option.
func (s *scanner) configureUnmarshalers() {
	// parquet-go decodes a field that has its "json" option with encoding/json.
	if isParquetOrArrow := s.format == traits.Binary; isParquetOrArrow && s.isJSONInParquet {
		s.format = traits.JSON
	}
	// gocsv calls Unmarshal methods even for empty cells.
	if s.format == traits.CSV {
		method := chooseDecodeStrategy(s.typ, s.format)
		s.passesEmptyCell = method == byUnmarshalCSV || method == byUnmarshalText
	}
}

// applyFormatConventions enables the decoding rules specific to the file format being read, such as treating a null in
// a CSV file as an empty string. formatTag is "json", "parquet" or "csv", or "" for any other format.
func (s *scanner) applyFormatConventions(formatTag string) {
	// CSV cannot distinguish an empty string from null, so a string field accepts nulls, as if it had omitempty.
	if formatTag == "csv" && s.typ.Kind() == reflect.String {
		s.omitEmpty = true
	}
	// In all three formats, a plain integer read into a time.Duration counts nanoseconds.
	item, _ := innermostElem(s.typ)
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

// wouldLoseText reports whether the destination is a string field, but the text in its CSV column was discarded during
// type inference. For example, a column in which every cell is "NA" is parsed as null, so the field would silently
// receive "" instead of "NA".
func (s *scanner) wouldLoseText(metadata *traits.Traits) bool {
	field := indirect(s.typ)
	if field.Kind() != reflect.String || isSQLScanner(field) {
		return false
	}
	// HasText looks for text in the column's first rows. Only CSV files provide that function.
	return metadata.HasText != nil && metadata.HasText(s.values.Name)
}

// bind prepares s to read its column from batch b. It returns an error if the column's type is incompatible with the
// struct field, unless the column contains no values: the type of an all-null column is arbitrary.
func (s *scanner) bind(b *Batch) error {
	s.values = b.Layout.At(b.Slab, s.columnIndex)
	s.nulls = b.Nulls[s.values.Name]
	isCompatible := s.set != nil || isSQLScanner(indirect(s.typ))
	if isCompatible {
		return nil
	}
	for row := range s.values.Rows {
		if s.hasValues(row) {
			return s.typeMismatchError()
		}
	}
	return nil
}

// typeMismatchError returns an error stating that the column's type is incompatible with the destination struct field.
func (s *scanner) typeMismatchError() error {
	return fmt.Errorf("batch: field %s of type %v is incompatible with column %v; "+
		"change the field's type, or set Options.Types for a CSV file", s.path, s.typ, s.values.Field)
}

// scanColumn decodes the column's value in the given row into dst. If the value cannot be converted directly and dst
// implements sql.Scanner, it falls back to dst's Scan method.
func (s *scanner) scanColumn(dst reflect.Value, row int) error {
	if s.set == nil {
		if isSQLScanner(dst.Type()) {
			return s.setViaSQLScanner(dst, row)
		}
		// The types are incompatible, but bind has checked that the row has only nulls and empty lists.
		// JSON can express those for any type.
		return s.setViaJSON(dst, row)
	}
	err := s.set(dst, row)
	// The setter of a JSON column has already tried the Scan method.
	if err != nil && isSQLScanner(dst.Type()) && s.columnKind != "json" {
		return s.setViaSQLScanner(dst, row)
	}
	return err
}

// isByteStringColumn reports whether each row is a byte string (text, JSON or binary data). A variable-length uint8
// column counts as one unless it is known to be numeric, so that the text "12" is never read as []int{49, 50}.
func (s *scanner) isByteStringColumn() bool {
	if s.values.Type != Uint8 || len(s.values.Shape) != 1 {
		return false
	}
	return s.values.Ragged() && s.columnKind != "number" && s.columnKind != "bool"
}

// rowView returns a view of the given row of the scanner's column, without copying the data.
func (s *scanner) rowView(row int) Column {
	c := s.values
	if len(c.Shape) > 0 {
		return c.Row(row)
	}
	c.Data = c.Data[row*c.Type.Size():][:c.Type.Size()]
	return c
}

// nullMask returns a mask that indicates which list elements in the given row are null. It may return nil if none are.
func (s *scanner) nullMask(row int) []bool {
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
	if !s.isByteStringColumn() && len(s.rowView(row).Data) == 0 {
		return false // an empty list; an empty string does count as a value
	}
	nulls := s.nullMask(row)
	return nulls == nil || slices.Contains(nulls, false)
}

// hasFillValue reports whether the given row, which was null in the file, holds a replacement value (see Options.Fill)
// that can be decoded into the struct field.
func (s *scanner) hasFillValue(row int) bool {
	data := s.rowView(row).Data
	if s.set == nil || len(data) == 0 {
		return false
	}
	// A batch built by user code has no fill options, so any non-zero byte also counts as a fill value.
	return s.hasFillValueOption || slices.Max(data) > 0
}
