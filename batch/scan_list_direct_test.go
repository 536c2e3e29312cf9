package batch

import (
	"database/sql"
	"fmt"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/rows/traits"
)

type (
	namedString string
	upperString string
)

func (u *upperString) UnmarshalText(text []byte) error {
	*u = upperString(strings.ToUpper(string(text)))
	return nil
}

func pickOne[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

// randomListColumn returns a column whose only row is a list of n items, and a Go type that often fits those items.
// Some strings of a JSON column are replaced by jsonItem.
func randomListColumn(r *rand.Rand, name string, n int, jsonItem string) (c Column, kind string, t reflect.Type) {
	typeOfOne := func(values ...any) reflect.Type { return reflect.TypeOf(pickOne(r, values...)) }
	var texts []string
	var integers, pairs []int64
	var floats []float64
	for range n {
		texts = append(texts, pickOne(r, `"text"`, `""`, `"YQ=="`, ` "a\n\"é\ud83d\ude00\\" `, `null`, jsonItem))
		integers = append(integers, pickOne[int64](r, 0, 1, 1, -7, 300, 1<<53+1))
		floats = append(floats, pickOne(r, 0, 1, 2, 0.1, 1e300))
		pairs = append(pairs, r.Int64N(150), r.Int64N(150))
	}
	number := typeOfOne(0, int64(0), uint8(0), float32(0), 0.0, false, new(int64), time.Time{}, time.Second, sql.NullInt64{})
	switch r.IntN(5) {
	case 0:
		return Ragged(name, [][]int64{integers}), "number", number
	case 1:
		return Ragged(name, [][]float64{floats}), "number", number
	case 2:
		if n > 0 {
			return Values(name, pairs, n, 2), "number", typeOfOne([2]int64{}, []int8{}, []*int{}, new([2]int), [3]int{}, 0)
		}
	}
	text := typeOfOne("", "", new(string), new(*string), namedString(""), upperString(""), sql.NullString{}, []byte{})
	return Strings(name, []string{"[" + strings.Join(texts, ",") + "]"}), "json", text
}

// randomListBatch returns a batch with one list of structs, and a row type for it. Some results have nulls, lists of
// unequal length, or values that do not fit their fields.
func randomListBatch(t *testing.T, r *rand.Rand, jsonItem string) (*Batch, reflect.Type) {
	var columns []Column
	var fields []reflect.StructField
	kinds, nulls := map[string]string{}, map[string][]Null{}
	filled := map[string]bool{"*": r.IntN(4) == 0}
	source := traits.Traits{
		Format: pickOne(r, traits.JSON, traits.Binary, traits.Unknown), Filled: filled, FilledText: filled,
		Units: map[string]time.Duration{}, Encodings: map[string]traits.Encodings{},
	}
	length := r.IntN(7)
	for _, field := range []string{"A", "B", "C"}[:1+r.IntN(3)] {
		name, n := "Items."+field, length
		switch r.IntN(12) {
		case 0:
			n = r.IntN(7)
		case 1:
			nulls[name] = []Null{{Row: true}}
		case 2, 3:
			nulls[name] = []Null{{Values: []bool{r.IntN(2) == 0, false, true}}}
		case 4:
			source.Encodings[name] = traits.Encodings{"": pickOne(r, traits.Base64, traits.Decimal)}
		case 5, 6, 7:
			source.Units[name] = time.Millisecond
		}
		column, kind, typ := randomListColumn(r, name, n, jsonItem)
		columns, kinds[name] = append(columns, column), kind
		tag := pickOne[reflect.StructTag](r, ``, `json:",omitempty"`, `json:",string"`, `parquet:",decimal(2:18)"`)
		fields = append(fields, reflect.StructField{Name: field, Type: typ, Tag: tag})
	}
	b, err := From(Step{Samples: []int{0}}, columns...)
	if err != nil {
		t.Fatal(err)
	}
	b.Kinds, b.Nulls, b.Traits = kinds, nulls, source
	item := reflect.StructOf(fields)
	list := pickOne(r, reflect.SliceOf(item), reflect.SliceOf(reflect.PointerTo(item)), reflect.PointerTo(reflect.SliceOf(item)))
	return b, reflect.StructOf([]reflect.StructField{{Name: "Items", Type: list}})
}

// compareListPaths checks that a random list has the same value or error with and without the fast path.
// It reports whether the fast path decoded the list.
func compareListPaths(t *testing.T, seed uint64, jsonItem string) (wasDirect bool) {
	b, rowType := randomListBatch(t, rand.New(rand.NewPCG(seed, 0)), jsonItem)
	defer b.Release()
	structInfo, err := structInfoForScan(rowType)
	if err != nil {
		t.Fatal(err)
	}
	f, err := structInfo.getRowScanner(b, b.Traits.Format)
	if err != nil || f.bindColumns() != nil {
		return false // the types are incompatible, so neither path runs
	}
	list := f.root.children[0]
	wasDirect = list.fastPathFields != nil && list.scanListFast(reflect.New(indirect(list.typ)).Elem(), 0)

	got, want := reflect.New(rowType).Elem(), reflect.New(rowType).Elem()
	gotErr := f.root.scan(got, 0)
	list.fastPathFields = nil
	wantErr := f.root.scan(want, 0)
	clear(b.Slab) // the results must be copies
	if fmt.Sprint(gotErr) != fmt.Sprint(wantErr) || !reflect.DeepEqual(got.Interface(), want.Interface()) {
		t.Fatalf("seed %d, type %v: got %+v, %v, want %+v, %v", seed, rowType, got, gotErr, want, wantErr)
	}
	return wasDirect
}

var jsonListItems = []string{`"plain"`, `"\ud83dx\/"`, "\"\xff\"", `"a","b"`, `"a"] x`, `"a\`, `"\x"`, `nul`, `1`, `NaN`, `["a"]`, ``}

func TestListFastPathMatchesGeneralPath(t *testing.T) {
	const cases = 5000
	direct := 0
	for seed := range cases {
		if compareListPaths(t, uint64(seed), jsonListItems[seed%len(jsonListItems)]) {
			direct++
		}
	}
	if direct < cases/10 {
		t.Errorf("the fast path decoded %d of %d lists, want at least a tenth", direct, cases)
	}
}

func TestListFastPathReadsEachRow(t *testing.T) {
	type item struct {
		A int16
		B float64
	}
	type row struct{ Items []item }
	b, err := From(Step{Samples: []int{0, 1}}, Values("Items.A", []int16{1, 2, 3, 4}, 2), Ragged("Items.B", [][]float64{{5, 6}, {7, 8}}))
	if err != nil {
		t.Fatal(err)
	}
	want := []row{{[]item{{1, 5}, {2, 6}}}, {[]item{{3, 7}, {4, 8}}}}
	if got, err := Scan[row](b); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, %v, want %v", got, err, want)
	}
}

func FuzzListFastPath(f *testing.F) {
	for seed, item := range jsonListItems {
		f.Add(uint16(seed), item)
	}
	// The seed is small because reflect never frees the types that it creates.
	f.Fuzz(func(t *testing.T, seed uint16, jsonItem string) { compareListPaths(t, uint64(seed), jsonItem) })
}
