package format_test

import (
	"encoding/json"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/columns/hashcode"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
)

// The slow twin of a dictionary is a loop over the rows. Values that no row has must not reach the coder, because they
// would become categories.
func TestCodesOfDictionaryMatchRowByRow(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 100 {
		values := format.Column{Column: batch.Values("v", []int64{10, 11, 12, 13, 14}), Kind: ipcfile.Number, Null: []bool{4: true}}
		dictionary, used := &format.Dictionary{Values: values}, map[int64]bool{}
		for range 3 {
			block := values.Empty()
			block.Dictionary, block.Rows = dictionary, random.IntN(5)
			var want []int64
			var wantNull []bool
			for range block.Rows {
				index, isNull := random.Int32N(5), random.IntN(4) == 0
				block.Indices, block.Null = append(block.Indices, index), append(block.Null, isNull)
				code := int64(0)
				if isNull = isNull || index == 4; !isNull {
					code = 10 + int64(index)
				}
				want, wantNull, used[code] = append(want, code), append(wantNull, isNull), true
			}
			got, err := block.Codes(func(name []byte) (int64, error) {
				code, err := strconv.ParseInt(string(name), 10, 64)
				if !used[code] {
					t.Errorf("no row has the value %s", name)
				}
				return code, err
			})
			hasRightNulls := slices.Equal(got.Null, wantNull) || got.Null == nil && !slices.Contains(wantNull, true)
			if err != nil || !slices.Equal(batch.View[int64](got.Column), want) || !hasRightNulls {
				t.Fatalf("got %v with the nulls %v and %v, want %v with %v", batch.View[int64](got.Column), got.Null, err, want, wantNull)
			}
		}
	}
}

// FuzzHashJSON checks that any value can be passed, and that a string gets the code of its content.
func FuzzHashJSON(f *testing.F) {
	for _, seed := range []string{`"a\n"`, `""`, `[1,null,"b"]`, `-0`, `1e3`, `{`, `"`} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, value []byte) {
		got, err := format.Column{Column: batch.Ragged("v", [][]byte{value}), Kind: ipcfile.JSON}.Hash(1000)
		var text *string
		if json.Unmarshal(value, &text) != nil || text == nil || !utf8.Valid(value) {
			return
		}
		if want := hashcode.Of([]byte(*text), 1000); err != nil || got.Null[0] || batch.View[int64](got.Column)[0] != want {
			t.Errorf("%s: got %v and %v, want %d", value, got.Data, err, want)
		}
	})
}
