package document

import (
	"encoding/json"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// FuzzDecodeJSONMask compares the decoder with encoding/json, on compact texts.
func FuzzDecodeJSONMask(f *testing.F) {
	for _, text := range []string{"[true,false,1,0]", "[]", "null", "[null]", `{"a":[1]}`, "[[true]]", "[2]", `"[1]"`} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		var value any
		if json.Unmarshal([]byte(text), &value) != nil {
			return
		}
		compact, _ := json.Marshal(value)
		items, isMask := value.([]any)
		isMask = isMask || value == nil
		var want []byte
		for _, item := range items {
			encoded, _ := json.Marshal(item)
			bit, isBit := map[string]byte{"true": 1, "1": 1, "false": 0, "0": 0}[string(encoded)]
			want, isMask = append(want, bit), isMask && isBit
		}
		if !isMask {
			want = nil
		}
		c := batch.Ragged("mask", [][]byte{[]byte("[true]"), compact, []byte("[false,true]")})
		row, err := DecodeJSONMask(&c, 0)
		if (err == nil) != isMask || err != nil && row != 1 {
			t.Fatalf("%s: got row %d and the error %v", compact, row, err)
		}
		if !slices.Equal(c.Row(1).Data, want) || !slices.Equal(c.Data, slices.Concat([]byte{1}, want, []byte{0, 1})) {
			t.Errorf("%s became %v in %v, want %v", compact, c.Row(1).Data, c.Data, want)
		}
	})
}
