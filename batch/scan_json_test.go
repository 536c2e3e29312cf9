package batch_test

import (
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
)

// checkScanMatchesUnmarshal checks that Scan and json.Unmarshal agree when they decode text into a T. T must be
// nullable at every level, because Scan rejects nulls that it cannot represent.
func checkScanMatchesUnmarshal[T any](t *testing.T, text string) {
	b, err := batch.From(batch.Step{Samples: []int{0}}, batch.Strings("x", []string{text}))
	if err != nil {
		t.Fatal(err)
	}
	got, err := batch.Scan[struct{ X T }](b)
	var want T
	jsonErr := json.Unmarshal([]byte(text), &want)
	mayBeLooser := !utf8.ValidString(text) || jsonErr != nil && strings.Contains(jsonErr.Error(), "in string literal")
	if !mayBeLooser && ((err == nil) != (jsonErr == nil) || err == nil && !reflect.DeepEqual(got[0].X, want)) {
		t.Errorf("%q: got %#v, %v, want %#v, %v", text, got, err, want, jsonErr)
	}
}

func FuzzScanJSON(f *testing.F) {
	for _, text := range []string{
		`["a", null, "\"\\\/\b\f\n\r\t", "\u00e9\ud83d\ude00\ud83dx\\"] `, `[[1, -2.5e3], [], null]`, `["a",]`, `["a"] x`, `["a\`, `["\x"]`, `[[01]]`, `[nul]`,
		`[{"name": "a", "NAME2": {"b": [true]}, "N": "12"}, {"NAME": "b"}]`, `[{"name" "a"}]`, ``,
	} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		checkScanMatchesUnmarshal[[]*string](t, text)
		checkScanMatchesUnmarshal[[][]*float32](t, text)
		if strings.Count(strings.ToLower(text), `"name"`) < 2 { // if two keys match, Scan prefers the exact match
			checkScanMatchesUnmarshal[[]*struct{ Name *string }](t, text)
		}
	})
}

// withFields records the argument of UnmarshalJSON. Its field is exported, so Scan can also set it
// directly.
type withFields struct{ Text string }

func (w *withFields) UnmarshalJSON(text []byte) error {
	w.Text = string(text)
	return nil
}

// withoutFields records the argument of UnmarshalJSON. It has no exported fields, so Scan can only set it through
// that method.
type withoutFields struct{ text string }

func (w *withoutFields) UnmarshalJSON(text []byte) error {
	w.text = string(text)
	return nil
}

// checkNestedParquetValue checks that scanning a nested Parquet value returns want. text is the value's JSON
// encoding, as produced by the Parquet reader.
func checkNestedParquetValue[T any](t *testing.T, text string, want T) {
	t.Helper()
	b, err := batch.From(batch.Step{Samples: []int{0}}, batch.Strings("x", []string{text}))
	if err != nil {
		t.Fatal(err)
	}
	b.Kinds = map[string]string{"x": "json"}
	b.Traits.Format = traits.Binary
	got, err := batch.Scan[struct{ X T }](b)
	if err != nil || !reflect.DeepEqual(got[0].X, want) {
		t.Errorf("%s: got %+v, %v, want %+v", text, got, err, want)
	}
}

func TestScanParquetUsesUnmarshalJSONOnlyAsFallback(t *testing.T) {
	checkNestedParquetValue(t, `[{"Text":"a"}]`, []withFields{{"a"}})
	checkNestedParquetValue(t, `[[1,2]]`, []withFields{{`[1,2]`}})
	checkNestedParquetValue(t, `[{"Text":"a"}]`, []withoutFields{{`{"Text":"a"}`}})
}

func TestScanStringSliceAllocations(t *testing.T) {
	type sentence struct{ Words []string }
	b, err := batch.FromStructs(batch.Step{}, slices.Repeat([]sentence{{slices.Repeat([]string{"word"}, 30)}}, 64))
	if err != nil {
		t.Fatal(err)
	}
	if n := testing.AllocsPerRun(5, func() { _, err = batch.Scan[sentence](b) }); err != nil || n > 64*15 {
		t.Errorf("got %v allocations for 64 rows and error %v, want at most 15 per row", n, err)
	}
}
