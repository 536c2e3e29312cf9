package engine_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand"
	"os"
	"path/filepath"
	"reflect"
	"testing"
	"testing/quick"
	"time"

	"github.com/parquet-go/parquet-go"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/write"
)

// scanAll scans one shuffled epoch of the dataset at path into values of type T, and returns them in file order.
func scanAll[T any](t *testing.T, path string) []T {
	t.Helper()
	data, err := engine.Open(t.Context(), path, engine.Config{BatchSize: 7, Options: storage.Options{Nulls: true, Cache: t.TempDir()}})
	if err != nil {
		t.Fatal(err)
	}
	defer data.Close()
	bySample := map[int]T{}
	for b, err := range data.Epoch(t.Context(), 0, 0) {
		if err != nil {
			t.Fatal(err)
		}
		rows, err := batch.Scan[T](b)
		if err != nil {
			t.Fatal(err)
		}
		for i, row := range rows {
			bySample[b.Samples[i]] = row
		}
	}
	all := make([]T, len(bySample))
	for i := range all {
		all[i] = bySample[i]
	}
	return all
}

// checkRoundTrip writes random structs with a field of type T to shard files, and checks that they are read back
// unchanged. kind is the expected kind of the first column.
func checkRoundTrip[T any](t *testing.T, kind string) {
	type row struct {
		Value    T
		Optional *T `json:"or null"`
	}
	t.Run(reflect.TypeFor[T]().String(), func(t *testing.T) {
		r := rand.New(rand.NewSource(1))
		random := func() T {
			v, _ := quick.Value(reflect.TypeFor[T](), r)
			return v.Interface().(T)
		}
		dir := filepath.Join(t.TempDir(), "table")
		w, err := write.Create(dir, write.WriterConfig{RowsPerShard: 25, RowsPerBatch: 9})
		if err != nil {
			t.Fatal(err)
		}
		var want []row
		for len(want) < 40 {
			rows := make([]row, r.Intn(12))
			for i := range rows {
				rows[i].Value = random()
				if r.Intn(3) > 0 {
					rows[i].Optional = new(random())
				}
			}
			b, err := batch.FromStructs(batch.Step{Padded: min(r.Intn(3), len(rows))}, rows)
			if err == nil {
				err = w.WriteBatch(b)
			}
			if err != nil {
				t.Fatal(err)
			}
			want = append(want, rows[:b.Rows()]...)
		}
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
		if got := scanAll[row](t, dir); !reflect.DeepEqual(got, want) {
			t.Errorf("got %.300s\nwant %.300s", fmt.Sprint(got), fmt.Sprint(want))
		}
		table, err := storage.Open(dir, storage.Options{Nulls: true, Cache: t.TempDir()})
		if err != nil {
			t.Fatal(err)
		}
		defer table.Close()
		if got := table.Columns()[0].Kind; got != kind {
			t.Errorf("the kind is %s, want %s", got, kind)
		}
	})
}

// instant wraps time.Time so that testing/quick can generate random values.
type instant struct{ time.Time }

func (instant) Generate(r *rand.Rand, _ int) reflect.Value {
	return reflect.ValueOf(instant{time.Unix(0, r.Int63()).UTC()})
}

func TestRandomStructsRoundTripThroughShards(t *testing.T) {
	type class uint16
	type Signed struct {
		A int8
		B int16
		C *int32
		D int
	}
	type numbers struct {
		*Signed
		E     uint8
		F     class
		G     uint32
		H     uint
		Inner struct {
			I float32
			J *float64
		}
	}
	checkRoundTrip[numbers](t, "number")
	checkRoundTrip[bool](t, "bool")
	checkRoundTrip[[]bool](t, "bool")
	checkRoundTrip[[2][3]*bool](t, "bool")
	checkRoundTrip[string](t, "string")
	checkRoundTrip[instant](t, "string")
	checkRoundTrip[[]byte](t, "binary")
	checkRoundTrip[[]*uint8](t, "json")
	checkRoundTrip[[4]byte](t, "number")
	checkRoundTrip[[]class](t, "number")
	checkRoundTrip[[]*int](t, "number")
	checkRoundTrip[[1]int](t, "number")
	checkRoundTrip[[2][3]float64](t, "number")
	checkRoundTrip[[][2]*float32](t, "number")
	checkRoundTrip[[]string](t, "json")
	checkRoundTrip[[][]byte](t, "json")
	checkRoundTrip[[][]int64](t, "json")
	checkRoundTrip[[]numbers](t, "json")
	checkRoundTrip[map[string]uint64](t, "json")
	checkRoundTrip[time.Duration](t, "json")
}

func TestScanNestedStructsFromParquetAndJSON(t *testing.T) {
	type message struct {
		Role   string
		Weight float64
	}
	type box struct{ X, Y int64 }
	type chat struct {
		Messages []message `parquet:",list"`
		Boxes    []box     `parquet:",list"`
		Tags     []string  `parquet:",list"`
		Author   *message
		Good     bool
	}
	want := []chat{
		{[]message{{"user", 0.5}, {"é\"", 2}}, []box{{1, 2}, {3, 4}}, []string{"a", ""}, nil, true},
		{[]message{}, []box{}, []string{}, &message{"", 0}, false},
	}
	name := filepath.Join(t.TempDir(), "chats")
	text, err := json.Marshal(want)
	if err := errors.Join(err, os.WriteFile(name+".json", text, 0o600), parquet.WriteFile(name+".parquet", want)); err != nil {
		t.Fatal(err)
	}
	for _, ending := range []string{".parquet", ".json"} {
		if got := scanAll[chat](t, name+ending); !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %v, want %v", ending, got, want)
		}
	}
}

func TestScanDistinguishesStringAndJSONColumns(t *testing.T) {
	name := filepath.Join(t.TempDir(), "rows.jsonl")
	lines := `{"mixed": "a", "text": "12", "score": 1, "language_score": 2}` + "\n" + `{"mixed": 3, "text": "b", "score": 1, "language_score": 2}`
	if err := os.WriteFile(name, []byte(lines), 0o600); err != nil {
		t.Fatal(err)
	}
	type row struct {
		Mixed string
		Text  any
		Score int `parquet:"language_score"`
	}
	files := engine.Files(name, storage.Options{})
	for _, d := range []engine.Dataset{files, engine.Concat(files, files)} {
		data, err := d.Open(t.Context(), engine.Config{Options: storage.Options{Cache: t.TempDir()}})
		if err != nil {
			t.Fatal(err)
		}
		defer data.Close()
		scan := func(samples ...int) ([]row, error) {
			b, err := data.Read(t.Context(), batch.Step{Samples: samples})
			if err != nil {
				t.Fatal(err)
			}
			defer b.Release()
			return batch.Scan[row](b)
		}
		if rows, err := scan(0, data.Len()-2); err != nil || rows[1] != (row{"a", "12", 2}) {
			t.Errorf("Scan = %#v, %v; want the second row to be {a 12 2}", rows, err)
		}
		if rows, err := scan(1); err == nil {
			t.Errorf("scanning the number 3 into a string returned %#v, want an error", rows)
		}
	}
}
