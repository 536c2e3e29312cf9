// Package stablejson encodes JSON with the same bytes in every release of Go.
//
// encoding/json replaces invalid UTF-8 with U+FFFD. Go 1.26 writes the escape \ufffd for it, and Go 1.27 writes the
// character itself. This package writes the escape, as the released files and hashes have it. Use it for JSON that can
// contain a user's text, if it is a result, is hashed, or is stored and compared later.
package stablejson

import (
	"bytes"
	"encoding"
	"encoding/json"
	"reflect"
	"strings"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
)

const (
	replacement = "\ufffd"
	escape      = `\ufffd`
)

// Marshal is like json.Marshal, but always writes invalid UTF-8 as the escape \ufffd.
func Marshal(v any) ([]byte, error) {
	text, err := json.Marshal(v)
	return EscapeInvalid(text, v), err
}

// Append appends the JSON encoding of v to dst. Unlike Marshal, it does not escape HTML characters such as < and &.
func Append(dst []byte, v any) ([]byte, error) {
	out := bytes.NewBuffer(dst)
	encoder := json.NewEncoder(out)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(v); err != nil {
		return dst, err
	}
	text := out.Bytes()[:out.Len()-1] // without the newline
	return append(text[:len(dst)], EscapeInvalid(text[len(dst):], v)...), nil
}

var stringLiteral = lazy.Regexp(`"(?:[^"\\]|\\.)*"`)

// EscapeInvalid returns text, which encoding/json wrote for v, with the escape \ufffd wherever a string in v has
// invalid UTF-8. It does not modify text, and leaves the output of MarshalJSON methods as it is.
func EscapeInvalid(text []byte, v any) []byte {
	if !bytes.Contains(text, []byte(replacement)) {
		return text
	}
	originals := findInvalid(v, false)
	if len(originals) == 0 {
		return text
	}
	return stringLiteral().ReplaceAllFunc(text, func(literal []byte) []byte {
		var decoded string
		_ = json.Unmarshal(literal, &decoded) // encoding/json wrote the literal
		original := originals[decoded]
		pieces := bytes.Split(literal, []byte(replacement))
		if original == "" || len(pieces) != strings.Count(decoded, replacement)+1 { // valid, or already escaped
			return literal
		}
		escaped := bytes.Clone(pieces[0])
		for i, r := range original {
			if r != utf8.RuneError {
				continue
			}
			spelling := escape
			if strings.HasPrefix(original[i:], replacement) { // the original has the character itself
				spelling = replacement
			}
			pieces = pieces[1:]
			escaped = append(append(escaped, spelling...), pieces[0]...)
		}
		return escaped
	})
}

// ReplacesInvalid reports whether encoding/json replaced invalid UTF-8 when it wrote text for v. It assumes that
// a MarshalJSON method encodes all of its receiver's fields.
func ReplacesInvalid(text []byte, v any) bool {
	hasReplacement := bytes.Contains(text, []byte(replacement)) || bytes.Contains(text, []byte(escape))
	return hasReplacement && len(findInvalid(v, true)) > 0
}

// findInvalid returns the strings in v that have invalid UTF-8. The key of each is the string as it is read back from
// JSON.
func findInvalid(v any, searchMarshalers bool) map[string]string {
	f := finder{searchMarshalers: searchMarshalers, invalid: map[string]string{}, visited: map[reference]bool{}}
	f.visit(reflect.ValueOf(v), false)
	return f.invalid
}

// A finder searches a value for strings with invalid UTF-8.
type finder struct {
	searchMarshalers bool // whether to search values that have a MarshalJSON method
	invalid          map[string]string
	visited          map[reference]bool // ends the search in a cycle of fields that encoding/json does not follow
}

// A reference identifies a pointer, a map or a slice that a finder has visited.
type reference struct {
	typ         reflect.Type
	address     uintptr
	length      int
	inMarshaler bool
}

// visit searches v. inMarshaler reports whether v is part of a value that has a MarshalJSON method, which may encode
// any of its fields.
func (f finder) visit(v reflect.Value, inMarshaler bool) {
	if !v.IsValid() || !f.isFirstVisit(v, inMarshaler) {
		return
	}
	switch m := methodsOf(v).(type) {
	case json.Marshaler:
		if !f.searchMarshalers {
			return
		}
		inMarshaler = true
	case encoding.TextMarshaler:
		if !inMarshaler { // otherwise, encoding/json has not called the method, so it may not be safe to call
			text, _ := m.MarshalText() // it has succeeded for encoding/json
			f.add(string(text))
			return
		}
	}
	switch v.Kind() {
	case reflect.String:
		f.add(v.String())
	case reflect.Pointer, reflect.Interface:
		f.visit(v.Elem(), inMarshaler)
	case reflect.Map, reflect.Slice, reflect.Array:
		item := v.Type().Elem()
		hasPlainNumbers := item.Kind() <= reflect.Complex128 && reflect.PointerTo(item).NumMethod() == 0
		if hasPlainNumbers && v.Kind() != reflect.Map {
			return
		}
		for key, element := range v.Seq2() {
			if key.Kind() == reflect.String { // encoding/json ignores the methods of such a key
				f.add(key.String())
			} else {
				f.visit(key, inMarshaler)
			}
			f.visit(element, inMarshaler)
		}
	case reflect.Struct:
		for field, value := range v.Fields() {
			embedsStruct := field.Anonymous && (value.Kind() == reflect.Struct || value.Kind() == reflect.Pointer)
			isEncoded := (field.IsExported() || embedsStruct) && field.Tag.Get("json") != "-"
			if isEncoded || inMarshaler {
				f.visit(value, inMarshaler)
			}
		}
	}
}

func (f finder) add(s string) {
	if !utf8.ValidString(s) {
		f.invalid[string([]rune(s))] = s
	}
}

// isFirstVisit records v if it is a pointer, a map or a slice. It returns false if v was recorded before.
func (f finder) isFirstVisit(v reflect.Value, inMarshaler bool) bool {
	r := reference{typ: v.Type(), inMarshaler: inMarshaler}
	switch v.Kind() {
	case reflect.Map, reflect.Slice:
		r.address, r.length = v.Pointer(), v.Len()
	case reflect.Pointer:
		r.address = v.Pointer()
	default:
		return true
	}
	isFirst := !f.visited[r]
	f.visited[r] = true
	return isFirst
}

// methodsOf returns the value in which encoding/json looks for v's marshal methods. It returns nil for pointers and
// interfaces, whose methods are found at their elements.
func methodsOf(v reflect.Value) any {
	switch {
	case !v.CanInterface() || v.Kind() == reflect.Pointer || v.Kind() == reflect.Interface:
		return nil
	case v.CanAddr():
		return v.Addr().Interface()
	}
	return v.Interface()
}
