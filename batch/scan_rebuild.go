package batch

import (
	"encoding/json"
	"fmt"
	"math"
	"strconv"

	"github.com/shardfeed/shardfeed/internal/encoding/stablejson"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
)

// A batch no longer contains the text of the file that it was read from. This file rebuilds a row's JSON from the
// columns, so that Scan can pass it to an Unmarshal method. s is the scanner for the field that has the method.
// For a CSV file, the method gets the text of one cell, and the JSON of a number or bool serves as that text.

// appendJSON appends the JSON encoding of the field's value in the given row to text and returns the extended buffer.
func (s *scanner) appendJSON(text []byte, row int) ([]byte, error) {
	switch {
	case s.isObject:
		return s.appendObject(text, row)
	case !s.isByteStringColumn():
		return s.appendNumbers(text, row)
	case s.columnKind == "json":
		return append(text, s.rowView(row).Data...), nil
	}
	return appendQuoted(text, string(s.rowView(row).Data)), nil
}

// appendObject rebuilds a JSON object from the nested columns in the given row and appends it to text. Keys with null
// values are omitted.
func (s *scanner) appendObject(text []byte, row int) (_ []byte, err error) {
	text = append(text, '{')
	start := len(text)
	for _, field := range s.children {
		if field.isUnfilledNull(row) { // null, and not replaced by a fill value
			continue
		}
		if len(text) > start {
			text = append(text, ',')
		}
		text = append(text, field.key...) // already quoted
		text = append(text, ':')
		if text, err = field.appendJSON(text, row); err != nil {
			return nil, err
		}
	}
	return append(text, '}'), nil
}

// appendNumbers appends the JSON encoding of one row of a numeric column to text. The row may hold a number, a bool, a
// time or a list of these.
func (s *scanner) appendNumbers(text []byte, row int) ([]byte, error) {
	value, err := s.driverValue(row)
	if err != nil {
		return nil, err
	}
	if x, isFloat := value.(float64); isFloat {
		if math.IsNaN(x) || math.IsInf(x, 0) {
			return s.appendNonFinite(text, x)
		}
		if s.values.Type == Float32 {
			value = float32(x) // so that 0.1 is not written as 0.10000000149011612
		}
	}
	encoded, err := json.Marshal(value)
	return append(text, encoded...), err
}

// appendNonFinite appends the text form of x, which is NaN or an infinity, to a CSV cell's text. For other file formats
// it returns an error, because their values are formatted as JSON, which cannot represent x.
func (s *scanner) appendNonFinite(text []byte, x float64) ([]byte, error) {
	if s.format != traits.CSV {
		return nil, fmt.Errorf("the field is decoded by its UnmarshalJSON method, but JSON cannot represent the value %v; "+
			"use a float64 field", x)
	}
	return strconv.AppendFloat(text, x, 'g', -1, 64), nil
}

// appendQuoted appends s to text as a quoted JSON string, without HTML escaping.
func appendQuoted(text []byte, s string) []byte {
	text, _ = stablejson.Append(text, s) // a string can't fail
	return text
}
