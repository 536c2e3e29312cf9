// Package stablejson encodes JSON with the same bytes in every release of Go.
//
// encoding/json replaces invalid UTF-8 with U+FFFD. Go 1.26 writes the escape \ufffd for it, and Go 1.27 writes the
// character itself. This package writes the escape, as the released files and hashes have it. Use it for JSON that can
// contain a user's text, if it is a result, is hashed, or is stored and compared later.
//
// The output of MarshalJSON methods, and fields with the option "string", keep the spelling of encoding/json. Both
// spellings decode to the same value.
package stablejson

import (
	"bytes"
	"encoding/json"
	"reflect"
	"slices"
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
// invalid UTF-8. It does not modify text.
func EscapeInvalid(text []byte, v any) []byte {
	if !bytes.Contains(text, []byte(replacement)) {
		return text
	}
	// Different strings can decode to the same text. They are listed in the order of their literals.
	originals := map[string][]string{}
	for _, s := range contentsOf(v).texts {
		decoded := string([]rune(s))
		originals[decoded] = append(originals[decoded], s)
	}
	return stringLiteral().ReplaceAllFunc(text, func(literal []byte) []byte {
		var decoded string
		_ = json.Unmarshal(literal, &decoded) // encoding/json wrote the literal
		remaining := originals[decoded]
		if len(remaining) == 0 {
			return literal
		}
		originals[decoded] = remaining[1:]
		return escapeLiteral(literal, remaining[0])
	})
}

// escapeLiteral returns the JSON literal for original, with the escape wherever original has an invalid byte.
func escapeLiteral(literal []byte, original string) []byte {
	pieces := bytes.Split(literal, []byte(replacement))
	if len(pieces) != strings.Count(string([]rune(original)), replacement)+1 { // a MarshalJSON method wrote an escape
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
}

// ReplacesInvalid reports whether encoding/json replaced invalid UTF-8 when it wrote text for v.
func ReplacesInvalid(text []byte, v any) bool {
	if !bytes.Contains(text, []byte(replacement)) {
		return false
	}
	c := contentsOf(v)
	isInvalid := func(s string) bool { return !utf8.ValidString(s) }
	return slices.ContainsFunc(c.texts, isInvalid) || slices.ContainsFunc(c.marshalers, marshalerReplacesInvalid)
}

// marshalerReplacesInvalid reports whether v's MarshalJSON method wrote U+FFFD for invalid UTF-8. The strings that the
// method encodes can't be inspected, so it checks whether such an output decodes to v again.
func marshalerReplacesInvalid(v reflect.Value) bool {
	text, _ := json.Marshal(methodsOf(v)) // it has succeeded before
	if !bytes.Contains(text, []byte(replacement)) {
		return false
	}
	decoded := reflect.New(v.Type())
	return json.Unmarshal(text, decoded.Interface()) != nil || !reflect.DeepEqual(decoded.Elem().Interface(), v.Interface())
}
