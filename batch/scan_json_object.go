package batch

import (
	"fmt"
	"reflect"

	"github.com/shardfeed/shardfeed/internal/rows/traits"
)

// This file decodes maps and structs for the jsonParser in scan_json.go. The parser's tokenizer provides Peek, which
// returns the first byte of the next value, and Raw, which consumes that value. Enter consumes an opening bracket,
// More(closer, n) reports whether an item follows the n already read, and Key consumes the key of an object.

// decodeStruct decodes a JSON object into a struct. A missing key is an error unless its field is optional.
func (p *jsonParser) decodeStruct(dst reflect.Value) error {
	info, err := jsonStructInfo(dst.Type())
	if err != nil {
		return err
	}
	bestMatch := make([]matchQuality, len(info.jsonFields)) // for each field, among the keys read so far
	p.Enter()
	for n := 0; p.More('}', n); n++ {
		key := p.Key()
		i, match := info.lookupJSONField(key) // higher values of match are better
		if match == noMatch || match < bestMatch[i] {
			p.Raw() // skip the value: the key is unknown, or a better match has already set the field
			continue
		}
		bestMatch[i] = match
		if err := p.decodeField(key, dst, &info.jsonFields[i]); err != nil {
			return fmt.Errorf("%s: %w", info.jsonFields[i].path, err)
		}
	}
	for i, match := range bestMatch {
		if f := &info.jsonFields[i]; match == noMatch && !f.optional {
			return fmt.Errorf("%s: the JSON object has no key %q; "+
				"set the key in the field's json tag, or use a pointer if the key is optional", f.path, f.key)
		}
	}
	return nil
}

// decodeField decodes the next JSON value into field f of the struct dst. key is the object key that precedes the
// value.
func (p *jsonParser) decodeField(key string, dst reflect.Value, f *jsonField) error {
	// Walk down to the field, allocating embedded struct pointers on the way.
	for _, i := range f.indices {
		if dst.Kind() == reflect.Pointer && dst.IsNil() {
			allocElem(dst)
		}
		dst = reflect.Indirect(dst).Field(i)
	}
	if dst.CanSet() { // an embedded struct of an unexported type cannot be set as a whole
		dst.SetZero() // discard any earlier value, because the object may repeat a key
	}
	switch first := p.Peek(); {
	case first == 'n' && f.omitEmpty: // null leaves the field zero
		p.Raw()
		return nil
	case first == '"' && f.isQuoted: // with the tag option "string", the string contains the value's JSON
		return new(jsonParser).parse(dst, p.Unquote())
	}
	// p.format selects which Unmarshal methods are called, and is Binary for Parquet files. If a field's parquet tag
	// has the "json" option, treat its value as coming from a JSON file, as the parquet-go library does.
	if p.format == traits.Binary && f.isJSONInParquet {
		p.format = traits.JSON
		defer func() { p.format = traits.Binary }()
	}
	return p.decodeObjectValue(key, dst, f.scale)
}

// decodeMap decodes a JSON object into the map dst.
func (p *jsonParser) decodeMap(dst reflect.Value) error {
	dst.Set(reflect.MakeMap(dst.Type()))
	p.Enter()
	for n := 0; p.More('}', n); n++ {
		name := p.Key()
		key := reflect.New(dst.Type().Key()).Elem()
		if err := setMapKey(key, name); err != nil {
			return err
		}
		value := reflect.New(dst.Type().Elem()).Elem()
		if err := p.decodeObjectValue(name, value, p.scale); err != nil {
			return err
		}
		dst.SetMapIndex(key, value)
	}
	return nil
}

// decodePairs decodes a JSON array of key-value pairs, such as [{"key": 1, "value": 2}], into the map dst.
func (p *jsonParser) decodePairs(dst reflect.Value) error {
	t := dst.Type()
	dst.Set(reflect.MakeMap(t))
	p.Enter()
	for n := 0; p.More(']', n); n++ {
		key := reflect.New(t.Key()).Elem()
		value := reflect.New(t.Elem()).Elem()
		isPair, err := p.decodePair(key, value)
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

// decodePair decodes {"key": ..., "value": ...}. It reports whether the JSON has exactly that form.
func (p *jsonParser) decodePair(key, value reflect.Value) (isPair bool, err error) {
	nextKeyIs := func(name string, keysRead int) bool { return p.More('}', keysRead) && p.Key() == name }
	isObject := p.Peek() == '{'
	p.Enter()
	if !isObject || !nextKeyIs("key", 0) {
		return false, nil
	}
	const keyScale = 0 // a decimal tag applies to the map's values, not its keys
	if err := p.decodeObjectValue("key", key, keyScale); err != nil {
		return false, err
	}
	if !nextKeyIs("value", 1) {
		return false, nil
	}
	if err := p.decodeObjectValue("value", value, p.scale); err != nil {
		return false, err
	}
	hasThirdKey := p.More('}', 2)
	return !hasThirdKey, nil
}

// decodeObjectValue decodes the value that follows key in a JSON object into dst. scale is the number of decimal places
// if dst is a fixed-point decimal field, and 0 otherwise.
func (p *jsonParser) decodeObjectValue(key string, dst reflect.Value, scale int) error {
	outerPath, outerScale := p.path, p.scale
	if p.encodings != nil { // the path is only needed to look up in p.encodings how a value was stored
		p.path += "." + key
	}
	p.scale = scale
	err := p.decodeValue(dst)
	p.path, p.scale = outerPath, outerScale
	return err
}
