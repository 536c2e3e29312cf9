package stablejson

import (
	"encoding/json"
	"fmt"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// verbatim is encoded as its bytes, and hexadecimal as their digits.
type (
	verbatim    [1]byte
	hexadecimal string
)

func (v verbatim) MarshalText() ([]byte, error)    { return v[:], nil }
func (h hexadecimal) MarshalText() ([]byte, error) { return fmt.Appendf(nil, "%x", string(h)), nil }

// bytesAsText encodes its bytes as a JSON string, and textAsBytes encodes its text in Base64.
type (
	bytesAsText struct{ data []byte }
	textAsBytes struct{ text string }
)

func (b bytesAsText) MarshalJSON() ([]byte, error) { return json.Marshal(string(b.data)) }
func (t textAsBytes) MarshalJSON() ([]byte, error) { return json.Marshal([]byte(t.text)) }

func (b *bytesAsText) UnmarshalJSON(text []byte) error {
	var s string
	err := json.Unmarshal(text, &s)
	b.data = []byte(s)
	return err
}

// cycle refers to itself through a field that encoding/json omits.
type cycle struct {
	Text string
	Next *cycle `json:",omitzero"`
}

func (*cycle) IsZero() bool { return true }

type embedded struct{ Inner string }

// The expected texts are those of json.Marshal in Go 1.26.
func TestInvalidUTF8IsEscaped(t *testing.T) {
	const char = "\ufffd"
	loop := &cycle{Text: "\xff"}
	loop.Next = loop
	for _, tt := range []struct {
		value    any
		want     string
		replaces bool
	}{
		{"\xff", `"\ufffd"`, true},
		{[]string{"<\"\xe2\x82" + char + "\\", char}, `["\u003c\"\ufffd\ufffd` + char + `\\","` + char + `"]`, true},
		{map[string]any{"\xe4": 1, "😀": []any{"a\xff"}, "z": nil}, `{"z":null,"\ufffd":1,"😀":["a\ufffd"]}`, true},
		{[]string{char, "\xff", char}, `["` + char + `","\ufffd","` + char + `"]`, true},
		{map[string]string{"b": char + "\xff", "a": "\xff" + char}, `{"a":"\ufffd` + char + `","b":"` + char + `\ufffd"}`, true},
		{[]*cycle{loop, loop}, `[{"Text":"\ufffd"},{"Text":"\ufffd"}]`, true},
		{map[verbatim]*verbatim{{0xff}: nil}, `{"\ufffd":null}`, true},
		{[]*verbatim{{0xff}}, `["\ufffd"]`, true},
		{struct{ embedded }{embedded{"\xff"}}, `{"Inner":"\ufffd"}`, true},
		{[]string{char, `\ufffd`}, `["` + char + `","\\ufffd"]`, false},
		{[]any{char, hexadecimal("\xff"), []byte("\xff")}, `["` + char + `","ff","/w=="]`, false},
		{[]json.RawMessage{[]byte(`"\ufffd"`)}, `["\ufffd"]`, false},
		{struct {
			Text, private string
			Omitted       string `json:"-"`
		}{char, "\xff", "\xff"}, `{"Text":"` + char + `"}`, false},
	} {
		if got, err := Marshal(tt.value); string(got) != tt.want || err != nil {
			t.Errorf("Marshal returned %s and %v, want %s", got, err, tt.want)
		}
		text, _ := json.Marshal(tt.value)
		if got := ReplacesInvalid(text, tt.value); got != tt.replaces {
			t.Errorf("%s: ReplacesInvalid returned %t", tt.want, got)
		}
	}
	if got, err := Append([]byte("x"), "<\xff"); string(got) != `x"<\ufffd"` || err != nil {
		t.Errorf("Append returned %s and %v", got, err)
	}
}

func TestReplacementInMarshalJSONIsFound(t *testing.T) {
	for _, tt := range []struct {
		value any
		want  bool
	}{
		{[]bytesAsText{{[]byte("caf\xe9")}}, true},
		{[]bytesAsText{{[]byte("caf\ufffd")}}, false},
		{[]bytesAsText{{[]byte(`\ufffd`)}}, false},
		{[]any{textAsBytes{"\xff"}, "\ufffd"}, false},
	} {
		encoded, _ := json.Marshal(tt.value)
		if got := ReplacesInvalid(encoded, tt.value); got != tt.want {
			t.Errorf("%+q: got %t, want %t", tt.value, got, tt.want)
		}
	}
}
