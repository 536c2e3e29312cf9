package batch

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"reflect"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/internal/encoding/jsontext"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
)

// A parser decodes JSON into Go values for Scan, in one pass. It is stricter than json.Unmarshal: it rejects
// a null for a type that cannot be nil, a missing key, and a list whose length differs from its Go array.
//
// It also reads nested Arrow and Parquet values, which are converted to JSON when a file is read.
// In that JSON, a map is a list of key-value pairs, and binary data is base64.
type parser struct {
	// Reader is the tokenizer. Peek returns the first byte of the next value. Raw consumes that value and
	// returns its JSON text, and Unquote consumes a string. Enter consumes an opening bracket, and
	// More(closer, n) reports whether an item follows the n already read. Syntax errors are stored in Err.
	jsontext.Reader

	encodings traits.Encodings // which values were binary or decimal before the conversion, by path
	path      string           // the current value's key in encodings
	scale     int              // number of decimal places, if the current field is tagged decimal
	format    traits.Format    // the file format, which decides which Unmarshal method is called
}

// parse decodes text into dst, which must hold the zero value.
func (p *parser) parse(dst reflect.Value, text string) error {
	p.Text = text
	err := p.value(dst)
	if err == nil {
		p.End() // sets p.Err if text remains
	}
	if p.Err != nil {
		return fmt.Errorf("cannot decode the value as JSON into type %v: %w; use a string or []byte for plain text or bytes",
			dst.Type(), p.Err)
	}
	return err
}

// value decodes the next JSON value into dst, based on its first character.
func (p *parser) value(dst reflect.Value) error {
	t := dst.Type()
	switch first := p.Peek(); {
	case first == '"' && t == stringType && p.encodings == nil: // fast path for plain strings
		dst.SetString(p.Unquote())
		return nil
	case first == 'n':
		p.Raw() // skip "null"
		return setNullOf(dst, p.format)
	case t.Kind() == reflect.Pointer:
		return p.value(pointToNew(dst))
	case first != '[' && first != '{':
		return p.scalar(dst)
	case hasOwnEncoding(t) && !p.decodesByItem(t, first):
		return unmarshal(dst, p.Raw()) // leave the value to t's Unmarshal methods
	case first == '[' && isList(dst):
		return p.list(dst)
	case first == '[' && t.Kind() == reflect.Map:
		return p.pairs(dst)
	case first == '{' && t.Kind() == reflect.Map:
		return p.entries(dst)
	case first == '{' && t.Kind() == reflect.Struct && t.NumField() > 0:
		return p.object(dst)
	}
	return unmarshal(dst, p.Raw()) // encoding/json decodes the rest, such as interfaces, or reports the mismatch
}

// decodesByItem reports whether to bypass t's Unmarshal methods and decode a list or object item by item.
// first is the opening bracket.
func (p *parser) decodesByItem(t reflect.Type, first byte) bool {
	// byCopy means that the library for the file's format ignores t's methods, as parquet-go does.
	if decodingOf(t, p.format) != byCopy {
		return false
	}
	if t.Kind() == reflect.Struct {
		_, err := treeOf(t, forJSONObjects)
		hasUsableFields := err == nil
		return first == '{' && hasUsableFields
	}
	return !isByteList(t) // a byte list receives the JSON text itself, as json.RawMessage does
}

// unmarshal decodes text into dst with encoding/json, which calls dst's Unmarshal methods.
func unmarshal(dst reflect.Value, text string) error {
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.UseNumber() // a float64 in an interface would round large integers
	return decoder.Decode(dst.Addr().Interface())
}

// scalar decodes a string, a number or a bool. It sets plain strings, numbers, times and binary data itself,
// and leaves other values to encoding/json. If dst has Unmarshal methods, the file format decides whether
// they are used (as for JSON files) or bypassed (as for Parquet files).
func (p *parser) scalar(dst reflect.Value) (err error) {
	t := dst.Type()
	encoding := p.encodings[p.path] // "" unless the value was binary or decimal in the file
	hasMethods := hasOwnEncoding(t)
	bypassesMethods := hasMethods && decodingOf(t, p.format) == byCopy
	usesMethods := hasMethods && !bypassesMethods
	if bypassesMethods {
		// This handles strings and bools. A number continues below, as if its type had no methods.
		if done, err := p.copyScalar(dst, encoding); done {
			return err
		}
	}
	if t == reflect.TypeFor[any]() && p.NonFiniteWord() != "" { // NaN or an infinity
		dst.Set(reflect.ValueOf(json.Number(p.Raw())))
		return nil
	}

	isText := p.Peek() == '"'
	if isText {
		if encoding != "" && acceptsBinary(t) { // a string with an encoding was binary data in the file
			return setBase64(dst, p.Unquote(), encoding)
		}
		isTime := t == timeType || t == durationType
		isPlainString := t.Kind() == reflect.String && !usesMethods
		if isTime || isPlainString {
			return setText(dst, p.Unquote())
		}
	}

	text := p.Raw()
	isNumberType := numberTypes[t.Kind()] != 0 && t.Kind() != reflect.Bool
	isDecimal := p.scale != 0 && encoding != "" // a number with an encoding was a decimal in the file
	parsesDirectly := isNumberType && !isText && !usesMethods
	switch {
	case !parsesDirectly:
		err = unmarshal(dst, text)
	case isDecimal && !dst.CanFloat():
		x, _ := strconv.ParseFloat(text, 64)
		err = setDecimal(dst, x, p.scale, encoding)
	default:
		err = parseNumber(dst, text)
	}
	if err != nil && isSQLScanner(t) {
		return setSQLScannerFromJSON(dst, text)
	}
	return err
}

// copyScalar decodes a string, binary data or a bool without calling dst's methods.
// If dst cannot store the next value in this way, it consumes nothing and returns false.
func (p *parser) copyScalar(dst reflect.Value, encoding traits.Encoding) (done bool, err error) {
	isString := dst.Kind() == reflect.String
	switch p.Peek() {
	case '"':
		if encoding == traits.Base64 && (isString || isByteList(dst.Type())) {
			return true, copyBase64(dst, p.Unquote())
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

// acceptsBinary reports whether setBase64 handles type t. A []byte is left to encoding/json.
func acceptsBinary(t reflect.Type) bool {
	return t.Kind() == reflect.String || t.Kind() == reflect.Array || isSQLScanner(t)
}

// setSQLScannerFromJSON passes a JSON scalar to a sql.Scanner. Integers are passed as int64.
func setSQLScannerFromJSON(dst reflect.Value, text string) error {
	if n, err := strconv.ParseInt(text, 10, 64); err == nil {
		return setSQLScanner(dst, n)
	}
	var value any
	if err := json.Unmarshal([]byte(text), &value); err != nil {
		return err
	}
	return setSQLScanner(dst, value)
}

// copyBase64 decodes base64 text into a string, byte slice or byte array, without calling dst's methods.
func copyBase64(dst reflect.Value, text string) error {
	data, err := base64.StdEncoding.DecodeString(text)
	switch {
	case dst.Kind() == reflect.String:
		dst.SetString(string(data))
	case dst.Kind() == reflect.Slice:
		dst.SetBytes(data)
	case dst.Len() == len(data):
		copy(dst.Bytes(), data)
	default:
		return fmt.Errorf("cannot store %d bytes in type %v", len(data), dst.Type())
	}
	return err
}

// setBase64 decodes base64 text into a string, a byte array or a sql.Scanner, using dst's methods if it has any.
func setBase64(dst reflect.Value, text string, encoding traits.Encoding) error {
	data, err := base64.StdEncoding.DecodeString(text)
	switch {
	case err != nil || encoding != traits.Base64:
		return fmt.Errorf("cannot decode the column into type %v: it contains binary data in only some data sources; "+
			"use the same column type in all sources", dst.Type())
	case dst.Kind() == reflect.String:
		return setText(dst, string(data))
	case isSQLScanner(dst.Type()):
		return setSQLScanner(dst, data)
	case dst.Type().Elem().Kind() != reflect.Uint8 || dst.Len() != len(data):
		return fmt.Errorf("cannot store %d bytes in type %v", len(data), dst.Type())
	}
	copy(dst.Bytes(), data)
	return nil
}

// list decodes a JSON array into a slice or an array.
func (p *parser) list(dst reflect.Value) error {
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
		} else if err := p.value(dst.Index(n)); err != nil {
			return err
		}
	}
	if n != dst.Len() {
		return fmt.Errorf("cannot store %d items in type %v", n, dst.Type())
	}
	if n == 0 && dst.Kind() == reflect.Slice {
		dst.Set(reflect.MakeSlice(dst.Type(), 0, 0))
	}
	return nil
}

// valueAt decodes the value of an object's key, with p.path and p.scale set for that value.
func (p *parser) valueAt(key string, dst reflect.Value, scale int) error {
	outerPath, outerScale := p.path, p.scale
	if p.encodings != nil {
		p.path += "." + key
	}
	p.scale = scale
	err := p.value(dst)
	p.path, p.scale = outerPath, outerScale
	return err
}

// entries reads an object into a map.
func (p *parser) entries(dst reflect.Value) error {
	dst.Set(reflect.MakeMap(dst.Type()))
	p.Enter()
	for n := 0; p.More('}', n); n++ {
		name := p.Key()
		key := reflect.New(dst.Type().Key()).Elem()
		if err := setKey(key, name); err != nil {
			return err
		}
		value := reflect.New(dst.Type().Elem()).Elem()
		if err := p.valueAt(name, value, p.scale); err != nil {
			return err
		}
		dst.SetMapIndex(key, value)
	}
	return nil
}

// pairs reads a list such as [{"key": 1, "value": 2}] into a map.
func (p *parser) pairs(dst reflect.Value) error {
	t := dst.Type()
	dst.Set(reflect.MakeMap(t))
	p.Enter()
	for n := 0; p.More(']', n); n++ {
		key := reflect.New(t.Key()).Elem()
		value := reflect.New(t.Elem()).Elem()
		isPair, err := p.keyValuePair(key, value)
		if err != nil {
			return err
		}
		if !isPair || !key.Comparable() {
			return fmt.Errorf("cannot decode into type %v: expected a JSON object or a list of key-value pairs", t)
		}
		dst.SetMapIndex(key, value)
	}
	return nil
}

// keyValuePair decodes {"key": ..., "value": ...}. It reports whether the JSON has exactly that form.
func (p *parser) keyValuePair(key, value reflect.Value) (isPair bool, err error) {
	nextKeyIs := func(name string, keysRead int) bool { return p.More('}', keysRead) && p.Key() == name }
	isObject := p.Peek() == '{'
	p.Enter()
	if !isObject || !nextKeyIs("key", 0) {
		return false, nil
	}
	const keyScale = 0 // a decimal tag applies to the map's values, not its keys
	if err := p.valueAt("key", key, keyScale); err != nil {
		return false, err
	}
	if !nextKeyIs("value", 1) {
		return false, nil
	}
	if err := p.valueAt("value", value, p.scale); err != nil {
		return false, err
	}
	hasThirdKey := p.More('}', 2)
	return !hasThirdKey, nil
}

// object decodes a JSON object into a struct. A missing key is an error unless its field is optional.
func (p *parser) object(dst reflect.Value) error {
	tree, err := treeOf(dst.Type(), forJSONObjects)
	if err != nil {
		return err
	}
	found := make([]keyMatch, len(tree.keys)) // the best match so far for each field
	p.Enter()
	for n := 0; p.More('}', n); n++ {
		key := p.Key()
		i, match := tree.fieldFor(key)
		if match == noMatch || match < found[i] {
			p.Raw() // skip the value: the key is unknown, or a better match has already set the field
			continue
		}
		found[i] = match
		if err := p.field(key, dst, &tree.keys[i]); err != nil {
			return fmt.Errorf("%s: %w", tree.keys[i].path, err)
		}
	}
	for i, match := range found {
		if f := &tree.keys[i]; match == noMatch && !f.optional {
			return fmt.Errorf("%s: the JSON object has no key %q; "+
				"set the key in the field's json tag, or use a pointer if the key is optional", f.path, f.key)
		}
	}
	return nil
}

// field reads the value of a key into a field of a struct.
func (p *parser) field(key string, dst reflect.Value, f *keyField) error {
	// Walk down to the field, allocating embedded struct pointers on the way.
	for _, i := range f.indices {
		if dst.Kind() == reflect.Pointer && dst.IsNil() {
			pointToNew(dst)
		}
		dst = reflect.Indirect(dst).Field(i)
	}
	if dst.CanSet() {
		dst.SetZero() // the object may repeat a key
	}
	switch first := p.Peek(); {
	case first == 'n' && f.omitsEmpty: // null leaves the field zero
		p.Raw()
		return nil
	case first == '"' && f.isQuoted: // with the tag option "string", the string contains the value's JSON
		return new(parser).parse(dst, p.Unquote())
	}
	// parquet-go decodes a field that has its "json" option with encoding/json.
	if p.format == traits.Binary && f.isJSONInParquet {
		p.format = traits.JSON
		defer func() { p.format = traits.Binary }()
	}
	return p.valueAt(key, dst, f.scale)
}
