package json

import (
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storagetest/parttest"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestJSONLErrors(t *testing.T) {
	for text, want := range map[string]string{
		"{\"a\":1}\n\n{\"a\":x}\n":                    `row 1: line 3: invalid JSON: found "x}", expected a value`,
		"{\"a\":1}\n{\"a\":1":                         "row 1: line 2: unexpected end of JSON value",
		"{\"a\":1}\n{\"a\":1\r\n{}":                   "row 1: line 2: unexpected end of JSON value",
		"{\"a\":1}\n{\"a\":\"x\"}":                    `row 1: line 2: column "a" has incompatible types int64 and string`,
		"{\"a\":1}\n{\"a\":{\"b\":1}}":                `row 1: line 2: column "a" contains objects in some rows, but non-object values in others`,
		"{\"a\":1}\n[1]":                              `row 1: line 2: invalid JSON: found "[1]", expected an object`,
		"{\"a\":1} {\"a\":2}":                         "row 0: line 1: invalid JSON: found \"{\\\"a\\\":2}\", expected the end of the input",
		"{\"a\":1,\"a\":2}":                           `row 0: line 1: the row has two values for column "a"`,
		"{\"\":1}":                                    "row 0: line 1: the JSON object has an empty key",
		"{\"a\":01}":                                  `invalid JSON: found "01}", expected a value`,
		"{\"a\":1e999}":                               "the number 1e999 is too large",
		"{\"a\":\"\xff\"}":                            "is not valid UTF-8",
		"{\"a\":\"\\ud83d\"}":                         `lone surrogate \ud83d`,
		"{\"a\":\"\\x\"}":                             `invalid JSON: bad escape sequence "\\x"`,
		"{\"a\":\"\t\"}":                              "unescaped control character 0x9",
		"[{\"a\":1},\n{\"a\":1}":                      "the file is truncated",
		"[{\"a\":1},\n{\"a\":1}]\n{}":                 "line 3: unexpected data after the JSON array",
		"[{\"a\":1},\n{\"a\":\n tru}]":                "row 1: line 3: invalid JSON",
		"[{\"a\":1},]":                                "line 1: the JSON array has a trailing comma",
		"{}\n{}":                                      "all rows are empty",
		"{\n\"a\": 1}\n{\"a\": x}":                    "row 1: line 3: invalid JSON",
		"{\n\"a\": 1":                                 "row 0: line 2: unexpected end of JSON value",
		"{\"a\":" + deeplyNestedJSON("[", 5000):       "maximum nesting depth of 1000",
		"{\"a\":" + deeplyNestedJSON("{\"a\":", 5000): "maximum nesting depth of 1000",
	} {
		if _, err := parttest.ReadText(t, Lines(), "a.jsonl", text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.60q: %v, want %s", text, err, want)
		}
	}
}

func TestObjectsMaySpanMultipleLines(t *testing.T) {
	for _, text := range []string{
		"{\n  \"a\": 1,\n  \"b\": {\n\"c\": \"} {\\\"\"\n}\n}\n{\n\"a\":2}{\"a\":3}\n",
		" \n{\r\n\t\"a\": 1,\"b\":{\"c\":\"} {\\\"\"}}\r\n\r\n{\"a\":2}\n{\"a\":3}\n\n",
	} {
		columns, err := parttest.ReadText(t, Lines(), "a.json", text)
		if err != nil {
			t.Errorf("%q: %v", text, err)
		} else if a, c := batch.View[int64](columns[0].Column), string(columns[1].Data); !slices.Equal(a, []int64{1, 2, 3}) || c != `} {"` {
			t.Errorf("%q: got %v and %q", text, a, c)
		}
	}
}

func deeplyNestedJSON(open string, n int) string { return strings.Repeat(open, n) + "}" }

// FuzzJSON checks that the decoder agrees with encoding/json on which inputs are valid, and on the decoded values.
// NaN and Infinity are allowed as extensions.
func FuzzJSON(f *testing.F) {
	f.Add(`{"a":[1,-2.5e3,"x\n\u00e4\ud83d\ude00",null,true,{"b":[[],{}]}]}`)
	f.Add(strings.Repeat("7", 309))
	f.Add("[1e999]")
	f.Fuzz(func(t *testing.T, text string) {
		o := NewDecoder(note.Discard, format.Mode{}, format.NewRows("", nil))
		o.text = []byte(text)
		got, err := o.appendCompact(nil, 0)
		if err == nil {
			err = o.expectEnd()
		}
		if !json.Valid([]byte(text)) {
			if err == nil && !strings.Contains(text, "NaN") && !strings.Contains(text, "Infinity") {
				t.Errorf("%q became %q", text, got)
			}
			return
		}
		if err != nil {
			if strings.Contains(err.Error(), "invalid JSON") || err == errUnexpectedEnd {
				t.Errorf("%q: %v", text, err)
			}
			return
		}
		var want, value any
		if json.Unmarshal([]byte(text), &want) != nil { // a number overflows float64
			if strings.Trim(text, "-0123456789") == "" && string(got) != text {
				t.Errorf("the integer %q became %q", text, got)
			}
		} else if json.Unmarshal(got, &value) != nil || !reflect.DeepEqual(value, want) {
			t.Errorf("%q became %q", text, got)
		}
	})
}

func TestMixedTypeListsBecomeJSONColumn(t *testing.T) {
	c, err := parttest.ReadText(t, Lines(), "a.jsonl", `{"a":[1.5,2]}
{"a":null}
{"a":[]}
{"a":[[3]]}
{"a":["x"]}`)
	if err != nil {
		t.Fatal(err)
	}
	if got, want := string(c[0].Data), `[1.5,2][][[3]]["x"]`; got != want || c[0].String() != "json" || !reflect.DeepEqual(c[0].Offsets, []int32{0, 7, 7, 9, 14, 19}) {
		t.Errorf("got %v %s %v, want %s", c[0], got, c[0].Offsets, want)
	}
}
