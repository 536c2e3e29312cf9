package batch

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"reflect"
	"strconv"

	"github.com/shardfeed/shardfeed/internal/rows/traits"
)

// This file decodes JSON strings, numbers and bools for the jsonParser in scan_json.go.
//
// Nested Parquet and Arrow values are converted to JSON when a file is read. Binary data then becomes a base64 string,
// and a decimal becomes a number. The "encoding" of such a value records its original type: Base64, Decimal, or Mixed
// if the data sources disagree. For all other values, the encoding is "".
//
// The parser's tokenizer provides Peek, which returns the first byte of the next value. Raw consumes that value and
// returns its JSON text. Unquote consumes a string and returns its content.

// decodeScalar decodes the next JSON string, number or boolean into dst. Whether it calls dst's unmarshal methods
// depends on the source file's format: for example, they are used for JSON files but ignored for Parquet files.
func (p *jsonParser) decodeScalar(dst reflect.Value) error {
	t := dst.Type()
	encoding := p.encodings[p.path]
	hasMethods := hasCustomEncoding(t)
	ignoresMethods := hasMethods && chooseDecodeStrategy(t, p.format) == byIgnoringMethods
	if ignoresMethods {
		// This handles strings and bools. A number continues below, as if its type had no methods.
		if done, err := p.decodeUnderlying(dst, encoding); done {
			return err
		}
	}
	usesMethods := hasMethods && !ignoresMethods
	isNumberType := numberTypes[t.Kind()] != 0 && t.Kind() != reflect.Bool // the table also lists bool
	switch {
	case t == reflect.TypeFor[any]() && p.NonFiniteWord() != "": // the next value is NaN or an infinity
		dst.Set(reflect.ValueOf(json.Number(p.Raw())))
		return nil
	case p.Peek() == '"': // the next value is a string
		wasBinary := encoding != "" // in at least one source
		if wasBinary && needsBase64Decoding(t) {
			return setBase64(dst, p.Unquote(), encoding)
		}
		isTime := t == timeType || t == durationType
		isPlainString := t.Kind() == reflect.String && !usesMethods
		if isTime || isPlainString {
			return setText(dst, p.Unquote())
		}
	case t.Kind() == reflect.Bool && !hasMethods && (p.Peek() == 't' || p.Peek() == 'f'):
		dst.SetBool(p.Raw() == "true") // much faster than a json.Decoder for each value
		return nil
	case isNumberType && !usesMethods:
		text := p.Raw()
		err := p.setNumber(dst, text, encoding)
		return retryWithSQLScanner(dst, text, err)
	}
	// Leave the remaining cases, including other strings, to encoding/json.
	text := p.Raw()
	err := unmarshal(dst, text)
	return retryWithSQLScanner(dst, text, err)
}

// decodeUnderlying decodes the next JSON string or boolean directly into dst, bypassing dst's unmarshal methods.
// encoding indicates whether a string holds base64 data. If dst's underlying type cannot hold the value,
// decodeUnderlying consumes no input and returns false.
func (p *jsonParser) decodeUnderlying(dst reflect.Value, encoding traits.Encoding) (handled bool, err error) {
	isString := dst.Kind() == reflect.String
	switch p.Peek() {
	case '"':
		if encoding == traits.Base64 && (isString || isByteList(dst.Type())) {
			return true, setRawFromBase64(dst, p.Unquote())
		}
		if encoding == "" && isString {
			dst.SetString(p.Unquote())
			return true, nil
		}
	case 't', 'f':
		if dst.Kind() == reflect.Bool {
			dst.SetBool(p.Raw() == "true")
			return true, nil
		}
	}
	return false, nil
}

// setRawFromBase64 decodes base64 text and stores the raw bytes in dst, which is a string, byte slice or byte array. It
// bypasses any unmarshal methods.
func setRawFromBase64(dst reflect.Value, text string) error {
	data, decodeErr := base64.StdEncoding.DecodeString(text)
	switch {
	case dst.Kind() == reflect.String:
		dst.SetString(string(data))
	case dst.Kind() == reflect.Slice:
		dst.SetBytes(data)
	case dst.Len() == len(data): // an array of the right length
		copy(dst.Bytes(), data)
	default:
		return fmt.Errorf("cannot store %d bytes of binary data in array type %v; use []byte, or a byte array of that length", len(data), dst.Type())
	}
	return decodeErr
}

// needsBase64Decoding reports whether base64 data must be decoded explicitly before it is stored in a value of type t.
// This is unnecessary for []byte, which encoding/json already decodes from base64.
func needsBase64Decoding(t reflect.Type) bool {
	return t.Kind() == reflect.String || t.Kind() == reflect.Array || isSQLScanner(t)
}

// setBase64 decodes base64 text into dst, which is a string, a byte array or a sql.Scanner. It returns an error if
// encoding is not traits.Base64, which means that some of the dataset's files store the field as plain text.
func setBase64(dst reflect.Value, text string, encoding traits.Encoding) error {
	data, err := base64.StdEncoding.DecodeString(text)
	switch {
	case err != nil || encoding != traits.Base64: // either way, some source has plain text in this column
		return fmt.Errorf("cannot scan into type %v: the data sources have both binary and text values for this field; "+
			"use the same column type in all sources", dst.Type())
	case dst.Kind() == reflect.String:
		return setText(dst, string(data))
	case isSQLScanner(dst.Type()):
		return callSQLScanner(dst, data)
	case dst.Type().Elem().Kind() != reflect.Uint8 || dst.Len() != len(data):
		return fmt.Errorf("cannot store %d bytes of binary data in array type %v; use []byte, or a byte array of that length", len(data), dst.Type())
	}
	copy(dst.Bytes(), data)
	return nil
}

// setNumber parses text into dst, which is an integer or a float. If encoding marks the value as a decimal and dst is
// an integer field tagged decimal, it stores the unscaled value: 12.34 with two decimal places becomes 1234.
func (p *jsonParser) setNumber(dst reflect.Value, text string, encoding traits.Encoding) error {
	isTaggedDecimal := p.scale != 0 // scale is the number of decimal places in the tag
	wasDecimal := encoding != ""    // in at least one source
	if isTaggedDecimal && wasDecimal && !dst.CanFloat() {
		// Text that was converted from a decimal always parses, and setDecimal rejects any other encoding.
		x, _ := strconv.ParseFloat(text, 64)
		return setDecimal(dst, x, p.scale, encoding)
	}
	return parseNumber(dst, text)
}

// retryWithSQLScanner falls back to dst's Scan method after decoding the JSON scalar in text has failed with decodeErr.
// Integers are passed as int64. If decodeErr is nil or dst is not a sql.Scanner, it returns decodeErr unchanged.
func retryWithSQLScanner(dst reflect.Value, text string, decodeErr error) error {
	if decodeErr == nil || !isSQLScanner(dst.Type()) {
		return decodeErr
	}
	if n, err := strconv.ParseInt(text, 10, 64); err == nil {
		return callSQLScanner(dst, n)
	}
	var value any
	if err := json.Unmarshal([]byte(text), &value); err != nil {
		return err
	}
	return callSQLScanner(dst, value)
}
