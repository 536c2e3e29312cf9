package batch_test

import (
	"encoding/json"
	"errors"
	"maps"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/batch"
)

// scanAs scans a single-row column named "x" into a struct field of type T. It returns the field's value encoded as
// JSON, or the error message if Scan fails.
func scanAs[T any](c batch.Column, nulls ...batch.Null) string {
	b, err := batch.From(batch.Step{Samples: []int{7}}, c)
	if err != nil {
		panic(err)
	}
	defer b.Release()
	b.Nulls = map[string][]batch.Null{"x": nulls}
	rows, err := batch.Scan[struct{ X T }](b)
	if err != nil {
		return err.Error()
	}
	clear(b.Slab)
	text, _ := json.Marshal(rows[0].X)
	return string(text)
}

func singleValueColumn[T batch.Element | int](value T) batch.Column {
	return batch.Values("x", []T{value})
}

func TestScanTypeConversions(t *testing.T) {
	text := func(s string) batch.Column { return batch.Strings("x", []string{s}) }
	half := func(t batch.Type, bits uint16) batch.Column {
		c := singleValueColumn(bits)
		c.Type = t
		return c
	}
	matrix := batch.Values("x", []int16{1, 2, 3, 4, 5, 6}, 2, 3)
	fifth := batch.Null{Values: []bool{4: true}}
	type message struct {
		Role string
		Name string `json:"name,omitempty"`
	}
	for i, c := range [][2]string{
		{scanAs[int8](singleValueColumn(-128)), "-128"},
		{scanAs[int](singleValueColumn[int8](-3)), "-3"},
		{scanAs[int](singleValueColumn[int32](-3)), "-3"},
		{scanAs[int](singleValueColumn[uint16](65535)), "65535"},
		{scanAs[int](singleValueColumn[uint32](1 << 30)), "1073741824"},
		{scanAs[int](singleValueColumn(-2.0)), "-2"},
		{scanAs[uint64](singleValueColumn[float32](1 << 63)), "9223372036854775808"},
		{scanAs[float32](singleValueColumn(0.1)), "0.1"},
		{scanAs[float32](singleValueColumn(1<<24 - 1)), "16777215"},
		{scanAs[float32](half(batch.Float16, 0xbe00)), "-1.5"},
		{scanAs[float64](half(batch.BFloat16, 0xbfc0)), "-1.5"},
		{scanAs[bool](singleValueColumn(1)), "true"},
		{scanAs[*int](singleValueColumn(0), batch.Null{Row: true}), "null"},
		{scanAs[[]int16](matrix), "[1,2,3,4,5,6]"},
		{scanAs[[2][]float32](matrix), "[[1,2,3],[4,5,6]]"},
		{scanAs[[][3]*int](matrix, fifth), "[[1,2,3],[4,null,6]]"},
		{scanAs[string](text("é")), `"é"`},
		{scanAs[time.Time](text("2020-01-02T03:04:05Z")), `"2020-01-02T03:04:05Z"`},
		{scanAs[[]*string](text(`["a",null]`)), `["a",null]`},
		{scanAs[any](text(`[9007199254740993]`)), `[9007199254740993]`},
		{scanAs[[]message](text(`[{"role":"user"}]`)), `[{"Role":"user"}]`},
	} {
		if c[0] != c[1] {
			t.Errorf("value %d: got %s, want %s", i, c[0], c[1])
		}
	}
	for i, c := range [][2]string{
		{scanAs[int8](singleValueColumn(128)), "sample 7: batch: field struct.X: value 128 cannot be represented as int8"},
		{scanAs[uint8](singleValueColumn(256)), "cannot be represented"},
		{scanAs[uint64](singleValueColumn(-1)), "cannot be represented"},
		{scanAs[int64](singleValueColumn[uint64](1 << 63)), "cannot be represented"},
		{scanAs[int](singleValueColumn(1.5)), "cannot be represented"},
		{scanAs[int](singleValueColumn(math.NaN())), "cannot be represented"},
		{scanAs[uint64](singleValueColumn[float64](1 << 64)), "cannot be represented"},
		{scanAs[float32](singleValueColumn(1e39)), "cannot be represented"},
		{scanAs[float32](singleValueColumn(1<<25 + 2)), "cannot be represented"},
		{scanAs[float64](singleValueColumn[int64](math.MaxInt64)), "cannot be represented"},
		{scanAs[bool](singleValueColumn[uint8](2)), "cannot be represented"},
		{scanAs[int](singleValueColumn(0), batch.Null{Row: true}), "null"},
		{scanAs[[][]int16](matrix, fifth), "null"},
		{scanAs[[3][2]int16](matrix), "2 items"},
		{scanAs[int](matrix), "is incompatible with"},
		{scanAs[[]int](singleValueColumn(1)), "is incompatible with"},
		{scanAs[string](singleValueColumn(1)), "is incompatible with"},
		{scanAs[time.Duration](singleValueColumn(1)), "is incompatible with"},
		{scanAs[time.Time](singleValueColumn(1)), "is incompatible with"},
		{scanAs[int](text("12")), "is incompatible with"},
		{scanAs[[]int](text("ab")), "cannot decode the value as JSON"},
		{scanAs[[]string](text(`["a",null]`)), "null"},
		{scanAs[[1]string](text(`["a","b"]`)), "2 items"},
		{scanAs[[]message](text(`[{"from":"user"}]`)), "message.Role"},
		{scanAs[int](batch.Values("y", []int{1})), `column "X" not found`},
	} {
		if !strings.Contains(c[0], c[1]) || !strings.Contains(c[0], "field struct.X") {
			t.Errorf("error %d: got %s, want %s", i, c[0], c[1])
		}
	}
}

func TestColumnNamesMatchJSONFieldNames(t *testing.T) {
	type base struct{ ID, Hidden int }
	type row struct {
		base
		Hidden  int
		Renamed int `json:"other,omitempty"`
		Skipped int `json:"-"`
		Plain   int `json:",omitempty"`
		Lower   int `json:"id"`
		private int
	}
	rows := []row{{base{1, 2}, 3, 4, 5, 6, 7, 8}}
	text, _ := json.Marshal(rows[0])
	var want map[string]int64
	var back row
	if err := errors.Join(json.Unmarshal(text, &want), json.Unmarshal(text, &back)); err != nil {
		t.Fatal(err)
	}
	b, err := batch.FromStructs(batch.Step{}, rows)
	if err != nil {
		t.Fatal(err)
	}
	got := map[string]int64{}
	for _, f := range b.Layout.Fields() {
		got[f.Name] = batch.View[int64](b.Column(f.Name))[0]
	}
	if !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	if rows, err := batch.Scan[row](b); err != nil || rows[0] != back {
		t.Errorf("got %v, %v, want %v", rows, err, back)
	}
	type unclear struct {
		Number int `json:"Id"`
	}
	if _, err := batch.Scan[unclear](b); err == nil {
		t.Error("Scan accepted a field name that matches two columns")
	}
	b.Release()
	if _, err := batch.Scan[row](b); err == nil {
		t.Error("a released batch was scanned")
	}
}

// tryFromStructs calls FromStructs on a struct whose only field contains value, and returns the error.
func tryFromStructs[T any](value T) error {
	_, err := batch.FromStructs(batch.Step{}, []struct{ X T }{{value}})
	return err
}

func TestFromStructsRejectsValuesThatCannotRoundTrip(t *testing.T) {
	for i, err := range []error{
		tryFromStructs([]string{"\xff"}),
		tryFromStructs(map[string]int{"a\xff": 1}),
		tryFromStructs(map[string]any{"a": []any{"\ufffd", "\xe2\x82"}}),
		tryFromStructs([]struct{ Text *string }{{new("\xff")}}),
		tryFromStructs([][]float64{{math.NaN()}}),
		tryFromStructs(make(chan int)),
		tryFromStructs(&struct{ Y *int }{}),
		tryFromStructs(struct{ private int }{1}),
	} {
		if err == nil || !strings.Contains(err.Error(), "struct.X") {
			t.Errorf("case %d: got %v, want an error that mentions struct.X", i, err)
		}
	}
	if err := tryFromStructs([]string{`\ufffd`, "\ufffd"}); err != nil {
		t.Error(err)
	}
}

func TestScanDistinguishesTagsThatDifferOnlyInCase(t *testing.T) {
	type reading struct {
		Time        int `json:"t"`
		Temperature int `json:"T"`
	}
	b, err := batch.From(batch.Step{Samples: []int{0}}, batch.Values("t", []int{5}))
	if err != nil {
		t.Fatal(err)
	}
	defer b.Release()
	if rows, err := batch.Scan[reading](b); err == nil || !strings.Contains(err.Error(), `reading.Temperature: column "T" not found`) {
		t.Errorf("Scan = %v, %v; want an error that column T was not found", rows, err)
	}
}

func TestScanRejectsMismatchedListLengths(t *testing.T) {
	type row struct{ Points []struct{ X, Y int } }
	for _, lists := range [][][]int{{{1, 2}, {3}}, {{1}, {2, 3}}, {{}, {1}}} {
		b, err := batch.From(batch.Step{Samples: []int{0}}, batch.Ragged("points.x", lists[:1]), batch.Ragged("points.y", lists[1:]))
		if err != nil {
			t.Fatal(err)
		}
		if rows, err := batch.Scan[row](b); err == nil || !strings.Contains(err.Error(), "row.Points.Y") {
			t.Errorf("%v: Scan = %v, %v; want an error that mentions row.Points.Y", lists, rows, err)
		}
		b.Release()
	}
}

func TestFromStructsKeepsNilItemsOfLists(t *testing.T) {
	type row struct{ X []*int }
	b, err := batch.FromStructs(batch.Step{Samples: []int{0, 1}}, []row{{[]*int{new(1), nil, new(0)}}, {[]*int{nil}}})
	if err != nil {
		t.Fatal(err)
	}
	rows, err := batch.Scan[row](b)
	got, _ := json.Marshal(rows)
	if want := `[{"X":[1,null,0]},{"X":[null]}]`; err != nil || string(got) != want {
		t.Errorf("got %s and %v, want %s", got, err, want)
	}
}
