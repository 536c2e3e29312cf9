package batch

import (
	"encoding"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"

	"github.com/shardfeed/shardfeed/internal/encoding/stablejson"
)

// This file encodes one field of a user's struct as a column for FromStructs.

// addColumn encodes the struct field fi as a single column. values holds the field's value in each row, with the zero
// reflect.Value representing null.
func (e *structEncoder) addColumn(fi fieldInfo, values []reflect.Value) error {
	if err := checkEncodable(fi.typ); err != nil {
		return fmt.Errorf("batch: field %s: %w", fi.path, err)
	}
	c, kind := newColumnForField(fi)
	c.Rows = len(values)
	if c.Ragged() {
		c.Offsets = make([]int32, c.Rows+1)
	}
	checker := newRoundTripChecker(indirect(fi.typ), kind)
	for row, v := range values {
		start := len(c.Data)
		null, err := c.appendRow(v, kind)
		if err != nil {
			return fi.sampleError(e.metadata.Samples[row], err)
		}
		if v.IsValid() {
			// The type is at fault, so this is not a SampleError, which Options.SkipBad would skip.
			if null.Row, err = checker.check(v, c.Data[start:]); err != nil {
				return fmt.Errorf("batch: field %s: %w", fi.path, err)
			}
			if null.Row {
				c.Data = c.Data[:start]
			}
		}
		if null.Any() {
			e.metadata.SetNull(c.Name, row, null)
		}
		if c.Ragged() {
			itemsSoFar := len(c.Data) / c.Item().RowBytes()
			c.Offsets[row+1] = int32(itemsSoFar) // if this overflows, From rejects the column later
		}
	}
	e.columns = append(e.columns, c)
	if kind != "" {
		e.metadata.Kinds[c.Name] = kind
	}
	return nil
}

// checkEncodable returns an error if t, or its element type, is a decode-only struct: one that has a Scan or
// UnmarshalCSV method, but no exported fields to encode. Structs without those methods are validated by addFields.
func checkEncodable(t reflect.Type) error {
	item, _ := innermostElem(t)
	hasScanMethod := isPlainStruct(item) && hasSQLOrCSVDecoder(item)
	if !hasScanMethod {
		return nil
	}
	// The method is enough to read the struct, but writing it requires fields.
	_, err := jsonStructInfo(item) // fails if none of them is usable
	return err
}

// newColumnForField returns an empty column that can store the struct field fi, along with the column's logical type:
// "string", "json", "bool", or "" for numbers.
func newColumnForField(fi fieldInfo) (c Column, kind string) {
	t := indirect(fi.typ)
	scalar, shape := tensorKindAndShape(t) // for [][3]int: Int and [-1 3]; Invalid if t is not made of numbers or bools
	numeric := Field{Name: fi.column, Type: numberTypes[scalar], Shape: shape}
	hasRaggedItems := slices.Contains(numeric.Item().Shape, -1) // only the first dimension of a column may vary
	if scalar != reflect.Invalid && !hasRaggedItems {
		if scalar == reflect.Bool {
			return Column{Field: numeric, Bool: true}, "bool"
		}
		return Column{Field: numeric}, ""
	}
	text := Column{Field: Field{Name: fi.column, Type: Uint8, Shape: []int{-1}}}
	if acceptsText(t) {
		return text, "string"
	}
	return text, "json"
}

// appendRow encodes v as one row, appends it to c.Data, and reports which parts of the row are null. kind selects the
// encoding: "string" for text, "json" for JSON, and anything else for raw numbers.
func (c *Column) appendRow(v reflect.Value, kind string) (null Null, err error) {
	var data []byte
	switch {
	case !v.IsValid():
		c.Data = append(c.Data, make([]byte, c.RowBytes())...)
		return Null{Row: true}, nil
	case kind == "string":
		data, err = encodeText(v)
	case kind == "json":
		data, err = encodeJSON(v)
	default:
		c.appendNumbers(v, &null)
		return null, nil
	}
	c.Data = append(c.Data, data...)
	return Null{}, err
}

// appendNumbers appends v, a number or a possibly nested list of numbers, to c.Data. A nil pointer is written as zero
// and flagged in null.Values.
func (c *Column) appendNumbers(v reflect.Value, null *Null) {
	if v.Kind() == reflect.Pointer {
		null.Values = append(null.Values, v.IsNil())
		v = v.Elem()
	}
	switch memory := rawBytes(v, c.Type); {
	case memory != nil: // v's bytes are already in the column's format
		c.Data = append(c.Data, memory...)
	case isList(v):
		for i := range v.Len() {
			c.appendNumbers(v.Index(i), null)
		}
	case !v.IsValid() || v.IsZero(): // nil, false or 0
		c.Data = append(c.Data, make([]byte, c.Type.Size())...)
	case c.Bool:
		c.Data = append(c.Data, 1)
	default: // an int or uint on a 32-bit platform, which the column stores in 64 bits
		c.Data = binary.NativeEndian.AppendUint64(c.Data, v.Convert(reflect.TypeFor[uint64]()).Uint())
	}
}

// encodeText returns the text encoding of v, which must be a string or implement both MarshalText and UnmarshalText.
func encodeText(v reflect.Value) ([]byte, error) {
	// Use MarshalText only if UnmarshalText can read the result back.
	if marshaler, ok := v.Addr().Interface().(encoding.TextMarshaler); ok && hasUnmarshalText(v.Type()) {
		return marshaler.MarshalText()
	}
	if v.Kind() != reflect.String {
		return nil, fmt.Errorf("type %v implements UnmarshalText, so it must also implement MarshalText", v.Type())
	}
	return []byte(v.String()), nil
}

// encodeJSON is like json.Marshal, but fails instead of silently replacing invalid UTF-8.
func encodeJSON(v reflect.Value) ([]byte, error) {
	text, err := json.Marshal(v.Addr().Interface())
	if err == nil && !hasCustomEncoding(v.Type()) && stablejson.ReplacesInvalid(text, v.Addr().Interface()) {
		return nil, errors.New("cannot encode invalid UTF-8 as JSON; use []byte instead of string")
	}
	return text, err
}
