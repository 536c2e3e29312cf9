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

// parser is json.Unmarshal with the rules of Scan, in one pass. It refuses what encoding/json accepts in silence: a
// null that a type has no nil for, a missing key, and a list of another length than its array. It also reads the JSON
// that is made of Arrow's types, in which a map is a list of keys and values.
type parser struct {
	jsontext.Reader
	encodings traits.Encodings
	path      string        // in encodings, of the current value
	scale     int           // of the current member
	format    traits.Format // decides which of a type's methods the parser calls
}

// parse sets to, which is zero.
func (p *parser) parse(to reflect.Value, text string) error {
	p.Text = text
	err := p.value(to)
	if err == nil {
		p.End()
	}
	if p.Err != nil {
		return fmt.Errorf("cannot decode the value as JSON into type %v: %w; use a string or []byte for plain text or bytes", to.Type(), p.Err)
	}
	return err
}

func (p *parser) value(to reflect.Value) error {
	t := to.Type()
	switch first := p.Peek(); {
	case first == '"' && t == stringType && p.encodings == nil:
		to.SetString(p.Unquote())
		return nil
	case first == 'n':
		p.Raw()
		return setNullOf(to, p.format)
	case t.Kind() == reflect.Pointer:
		return p.value(pointToNew(to))
	case first != '[' && first != '{':
		return p.scalar(to)
	case hasEncoding(t) && !p.copiesItems(t, first):
	case first == '[' && isList(to):
		return p.list(to)
	case first == '[' && t.Kind() == reflect.Map:
		return p.pairs(to)
	case first == '{' && t.Kind() == reflect.Map:
		return p.entries(to)
	case first == '{' && t.Kind() == reflect.Struct && t.NumField() > 0:
		return p.object(to)
	}
	return unmarshal(to, p.Raw())
}

// copiesItems reports whether a list or an object goes into t item by item, in spite of t's methods. first is its bracket.
func (p *parser) copiesItems(t reflect.Type, first byte) bool {
	if decodingOf(t, p.format) != byCopy {
		return false
	}
	if t.Kind() == reflect.Struct {
		_, err := treeOf(t, true)
		return first == '{' && err == nil
	}
	return !isByteList(t) // which keeps the JSON, as json.RawMessage does
}

func unmarshal(to reflect.Value, text string) error {
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.UseNumber() // a float64 in an interface would round large integers
	return decoder.Decode(to.Addr().Interface())
}

// scalar reads a text, a number or a bool.
func (p *parser) scalar(to reflect.Value) (err error) {
	t := to.Type()
	encoding := p.encodings[p.path]
	isText := p.Peek() == '"'
	usesMethods := hasEncoding(t)
	if usesMethods && decodingOf(t, p.format) == byCopy {
		switch {
		case isText && encoding == traits.Base64 && (t.Kind() == reflect.String || isByteList(t)):
			return copyBase64(to, p.Unquote())
		case isText && encoding == "" && t.Kind() == reflect.String:
			to.SetString(p.Unquote())
			return nil
		case t.Kind() == reflect.Bool && (p.Peek() == 't' || p.Peek() == 'f'):
			to.SetBool(p.Raw() == "true")
			return nil
		}
		usesMethods = false
	}
	if t == reflect.TypeFor[any]() && p.NonFiniteWord() != "" {
		to.Set(reflect.ValueOf(json.Number(p.Raw())))
		return nil
	}
	if isText && encoding != "" && (t.Kind() == reflect.String || t.Kind() == reflect.Array || isSQLScanner(t)) {
		return setBase64(to, p.Unquote(), encoding)
	}
	if isText && (t == timeType || t == durationType || t.Kind() == reflect.String && !usesMethods) {
		return setText(to, p.Unquote())
	}
	text := p.Raw()
	switch {
	case isText || usesMethods || numberTypes[t.Kind()] == 0 || t.Kind() == reflect.Bool:
		err = unmarshal(to, text)
	case p.scale != 0 && encoding != "" && !to.CanFloat():
		x, _ := strconv.ParseFloat(text, 64)
		err = setDecimal(to, x, p.scale, encoding)
	default:
		err = setNumeral(to, text)
	}
	if err == nil || !isSQLScanner(t) {
		return err
	}
	if n, err := strconv.ParseInt(text, 10, 64); err == nil {
		return setSQLScanner(to, n)
	}
	var value any
	if err := json.Unmarshal([]byte(text), &value); err != nil {
		return err
	}
	return setSQLScanner(to, value)
}

// copyBase64 sets a string or a list of bytes to some bytes of a file, without calling its methods.
func copyBase64(to reflect.Value, text string) error {
	data, err := base64.StdEncoding.DecodeString(text)
	switch {
	case to.Kind() == reflect.String:
		to.SetString(string(data))
	case to.Kind() == reflect.Slice:
		to.SetBytes(data)
	case to.Len() == len(data):
		copy(to.Bytes(), data)
	default:
		return fmt.Errorf("cannot store %d bytes in type %v", len(data), to.Type())
	}
	return err
}

// setBase64 sets a string, an array or a sql.Scanner to some bytes of a file.
func setBase64(to reflect.Value, text string, encoding traits.Encoding) error {
	data, err := base64.StdEncoding.DecodeString(text)
	switch {
	case err != nil || encoding != traits.Base64:
		return fmt.Errorf("cannot decode into type %v: the value is binary in some sources but not in others; use the same column type in all sources", to.Type())
	case to.Kind() == reflect.String:
		return setText(to, string(data))
	case isSQLScanner(to.Type()):
		return setSQLScanner(to, data)
	case to.Type().Elem().Kind() != reflect.Uint8 || to.Len() != len(data):
		return fmt.Errorf("cannot store %d bytes in type %v", len(data), to.Type())
	}
	copy(to.Bytes(), data)
	return nil
}

func (p *parser) list(to reflect.Value) error {
	n := 0
	for p.Enter(); p.More(']', n); n++ {
		if to.Kind() == reflect.Slice {
			if n == to.Cap() {
				to.Grow(max(4, 2*n))
			}
			to.SetLen(n + 1)
		}
		if n >= to.Len() {
			p.Raw()
		} else if err := p.value(to.Index(n)); err != nil {
			return err
		}
	}
	if n != to.Len() {
		return fmt.Errorf("cannot store %d items in type %v", n, to.Type())
	}
	if n == 0 && to.Kind() == reflect.Slice {
		to.Set(reflect.MakeSlice(to.Type(), 0, 0))
	}
	return nil
}

// valueAt reads the value of a key.
func (p *parser) valueAt(key string, to reflect.Value, scale int) error {
	path, outer := p.path, p.scale
	if p.encodings != nil {
		p.path += "." + key
	}
	p.scale = scale
	err := p.value(to)
	p.path, p.scale = path, outer
	return err
}

// entries reads an object into a map.
func (p *parser) entries(to reflect.Value) error {
	to.Set(reflect.MakeMap(to.Type()))
	p.Enter()
	for n := 0; p.More('}', n); n++ {
		name := p.Key()
		key := reflect.New(to.Type().Key()).Elem()
		if err := setKey(key, name); err != nil {
			return err
		}
		value := reflect.New(to.Type().Elem()).Elem()
		if err := p.valueAt(name, value, p.scale); err != nil {
			return err
		}
		to.SetMapIndex(key, value)
	}
	return nil
}

// pairs reads a list such as [{"key": 1, "value": 2}] into a map.
func (p *parser) pairs(to reflect.Value) error {
	t := to.Type()
	to.Set(reflect.MakeMap(t))
	p.Enter()
	for n := 0; p.More(']', n); n++ {
		pair := []reflect.Value{reflect.New(t.Key()).Elem(), reflect.New(t.Elem()).Elem()}
		isPair := p.Peek() == '{'
		p.Enter()
		for i, name := range []string{"key", "value"} {
			if isPair = isPair && p.More('}', i) && p.Key() == name; !isPair {
				break
			}
			if err := p.valueAt(name, pair[i], i*p.scale); err != nil {
				return err
			}
		}
		if !isPair || p.More('}', len(pair)) || !pair[0].Comparable() {
			return fmt.Errorf("cannot decode into type %v: expected a JSON object or a list of key-value pairs", t)
		}
		to.SetMapIndex(pair[0], pair[1])
	}
	return nil
}

// object reads a struct. A missing key counts as null.
func (p *parser) object(to reflect.Value) error {
	tree, err := treeOf(to.Type(), true)
	if err != nil {
		return err
	}
	found := make([]keyMatch, len(tree.keys))
	p.Enter()
	for n := 0; p.More('}', n); n++ {
		key := p.Key()
		i, match := tree.fieldFor(key)
		if match == noMatch || match < found[i] {
			p.Raw()
			continue
		}
		found[i] = match
		if err := p.field(key, to, &tree.keys[i]); err != nil {
			return fmt.Errorf("%s: %w", tree.keys[i].path, err)
		}
	}
	for i, match := range found {
		if f := &tree.keys[i]; match == noMatch && !f.optional {
			return fmt.Errorf("%s: the JSON object has no key %q; set the key in the field's json tag, or use a pointer if the key is optional", f.path, f.key)
		}
	}
	return nil
}

// field reads the value of a key into a field of a struct.
func (p *parser) field(key string, to reflect.Value, f *keyField) error {
	for _, i := range f.indices {
		if to.Kind() == reflect.Pointer && to.IsNil() {
			pointToNew(to)
		}
		to = reflect.Indirect(to).Field(i)
	}
	if to.CanSet() {
		to.SetZero() // the key may come twice
	}
	switch first := p.Peek(); {
	case first == 'n' && f.omitsEmpty:
		p.Raw()
		return nil
	case first == '"' && f.isQuoted:
		return new(parser).parse(to, p.Unquote())
	}
	if p.format == traits.Binary && f.isJSONInParquet {
		p.format = traits.JSON
		defer func() { p.format = traits.Binary }()
	}
	return p.valueAt(key, to, f.scale)
}
