package batch

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"

	"github.com/shardfeed/shardfeed/internal/encoding/jsontext"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
)

// A jsonParser decodes JSON into Go values for Scan, in one pass. It is stricter than json.Unmarshal: it rejects
// a null for a type that cannot be nil, a missing key, and a list whose length differs from its Go array.
//
// It also reads nested Arrow and Parquet values, which are converted to JSON when a file is read.
// In that JSON, a map is a list of key-value pairs, and binary data is base64.
type jsonParser struct {
	// Reader is the tokenizer. Peek returns the first byte of the next value. Raw consumes that value and
	// returns its JSON text, and Unquote consumes a string. Enter consumes an opening bracket, and
	// More(closer, n) reports whether an item follows the n already read. Syntax errors are stored in Err.
	jsontext.Reader

	encodings traits.Encodings // which values were binary or decimal before the conversion, by path
	path      string           // the current value's key in encodings
	scale     int              // number of decimal places, if the current field is tagged decimal
	format    traits.Format    // the file format, which decides which Unmarshal method is called
}

// parse decodes the JSON document text into dst, which must hold its zero value.
func (p *jsonParser) parse(dst reflect.Value, text string) error {
	p.Text = text
	err := p.decodeValue(dst)
	if err == nil {
		p.End() // sets p.Err if text remains
	}
	if p.Err != nil && dst.Type() == durationType {
		return errors.New("cannot store raw bytes, such as a Parquet interval, in a time.Duration; " +
			"use a []byte field, or convert the column to a number of seconds and use a float64")
	}
	if p.Err != nil {
		return fmt.Errorf("cannot decode the value as JSON into type %v: %w; "+
			"if the column contains plain text or binary data, use a string or []byte field", dst.Type(), p.Err)
	}
	return err
}

// decodeValue decodes the next JSON value into dst, based on its first character.
func (p *jsonParser) decodeValue(dst reflect.Value) error {
	t := dst.Type()
	switch first := p.Peek(); {
	case first == '"' && t == stringType && p.encodings == nil: // fast path for plain strings
		dst.SetString(p.Unquote())
		return nil
	case first == 'n':
		p.Raw() // skip "null"
		return unmarshalNull(dst, p.format)
	case t.Kind() == reflect.Pointer:
		return p.decodeValue(allocElem(dst))
	case first != '[' && first != '{':
		return p.decodeScalar(dst)
	case first == '{' && t == durationType: // Arrow's intervals are converted to objects
		return fmt.Errorf("cannot store the interval or object %.100s in a time.Duration; "+
			"use a struct with one field per key, or convert the column to a number of seconds and use a float64", p.Raw())
	case hasCustomEncoding(t) && p.shouldUseUnmarshaler(t, first): // t has its own JSON or text form, which applies here
		return unmarshal(dst, p.Raw())
	case first == '[' && isList(dst):
		return p.decodeList(dst)
	case first == '[' && t.Kind() == reflect.Map:
		return p.decodePairs(dst)
	case first == '{' && t.Kind() == reflect.Map:
		return p.decodeMap(dst)
	case first == '{' && t.Kind() == reflect.Struct && t.NumField() > 0:
		return p.decodeStruct(dst)
	}
	return unmarshal(dst, p.Raw()) // encoding/json decodes the rest, such as interfaces, or reports the mismatch
}

// shouldUseUnmarshaler reports whether the next JSON array or object should be passed whole to the unmarshal method of
// type t, rather than decoded element by element. openingBracket is '[' or '{'.
func (p *jsonParser) shouldUseUnmarshaler(t reflect.Type, openingBracket byte) bool {
	if formatUsesMethods := chooseDecodeStrategy(t, p.format) != byIgnoringMethods; formatUsesMethods {
		return true
	}
	// Formats such as Parquet ignore the methods, except where the value cannot be decoded item by item.
	if t.Kind() == reflect.Struct {
		_, err := jsonStructInfo(t)
		lacksUsableFields := err != nil
		return openingBracket != '{' || lacksUsableFields
	}
	return isByteList(t) // a byte list receives the JSON text itself, as json.RawMessage does
}

// decodeList decodes a JSON array into a slice or an array.
func (p *jsonParser) decodeList(dst reflect.Value) error {
	n := 0
	for p.Enter(); p.More(']', n); n++ {
		if dst.Kind() == reflect.Slice {
			if n == dst.Cap() {
				dst.Grow(max(4, 2*n))
			}
			dst.SetLen(n + 1)
		}
		if n >= dst.Len() {
			p.Raw() // the array is full; keep counting for the error message
		} else if err := p.decodeValue(dst.Index(n)); err != nil {
			return err
		}
	}
	if n != dst.Len() {
		return arrayLengthError(n, dst.Type())
	}
	if n == 0 && dst.Kind() == reflect.Slice {
		dst.Set(reflect.MakeSlice(dst.Type(), 0, 0)) // only null decodes to a nil slice
	}
	return nil
}

// unmarshal decodes the JSON in text into dst using encoding/json, which honors any custom unmarshal methods.
func unmarshal(dst reflect.Value, text string) error {
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.UseNumber() // a float64 in an interface would round large integers
	return decoder.Decode(dst.Addr().Interface())
}
