package format_test

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storagetest/parttest"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestMergeColumnTypes(t *testing.T) {
	number := func(typ batch.Type, shape ...int) format.Column {
		return format.Column{Column: batch.Column{Field: batch.Field{Name: "x", Type: typ, Shape: shape}}, Kind: ipcfile.Number}
	}
	for _, c := range []struct {
		a, b format.Column
		want string
	}{
		{number(batch.Int8), number(batch.Int64), "int64"},
		{number(batch.Uint8), number(batch.Int8), "int16"},
		{number(batch.Uint32), number(batch.Int16), "int64"},
		{number(batch.Uint64), number(batch.Int16), "float64"},
		{number(batch.Uint64), number(batch.Uint8), "uint64"},
		{number(batch.Int64), number(batch.Float32), "float64"},
		{number(batch.Float16), number(batch.Float32), "float32"},
		{number(batch.Int64, 3), number(batch.Int32, 3), "int64[3]"},
		{number(batch.Int64, 3), number(batch.Int64, 4), "int64[-1]"},
		{number(batch.Int64, 3, 2), number(batch.Int64, -1, 2), "int64[-1 2]"},
		{number(batch.Int64, 3, 2), number(batch.Int64, 3, 3), ""},
		{number(batch.Int64), number(batch.Int64, 1), ""},
		{number(batch.Int64), number(batch.Int64, -1), ""},
		{number(batch.Int64, -1, 2), number(batch.Int64, -1, 3), "json"},
		{number(batch.Int64, 0), number(batch.Float32, -1, 3), "float32[-1 3]"},
		{number(batch.Int64, 0), number(batch.Float32), ""},
		{format.Nulls("x", 3), number(batch.Int64, 1), "int64[1]"},
		{format.Nulls("x", 3), format.Nulls("x", 3), "null"},
		{format.Column{Column: number(batch.Uint8, -1).Column, Kind: ipcfile.Text}, number(batch.Uint8, -1), ""},
		{format.Column{Column: number(batch.Uint8, -1).Column, Kind: ipcfile.JSON}, number(batch.Uint8, 4), "json"},
	} {
		for _, pair := range [][2]format.Column{{c.a, c.b}, {c.b, c.a}} {
			to, err := format.Merge(pair[0], pair[1])
			if c.want == "" && err == nil || c.want != "" && (err != nil || to.String() != c.want) {
				t.Errorf("%v and %v: %v, %v, want %s", pair[0], pair[1], to, err, c.want)
			}
		}
	}
}

func TestMergeInferredColumnTypes(t *testing.T) {
	column := func(kind ipcfile.Kind, typ batch.Type, shape ...int) format.Column {
		return format.Column{Column: batch.Column{Field: batch.Field{Name: "x", Type: typ, Shape: shape}}, Kind: kind}
	}
	text, image, number := column(ipcfile.Text, batch.Uint8, -1), column(ipcfile.Image, batch.Uint8, -1), column(ipcfile.Number, batch.Int64)
	for _, c := range []struct {
		a, b format.Column
		want string
	}{
		{number, text, "string"},
		{number, column(ipcfile.Bool, batch.Uint8), "string"},
		{number, column(ipcfile.Number, batch.Float64), "float64"},
		{number, column(ipcfile.Number, batch.Float32, -1), "float64[-1]"},
		{text, image, "binary"},
		{text, column(ipcfile.Bytes, batch.Uint8, -1), "binary"},
		{text, column(ipcfile.JSON, batch.Uint8, -1), "json"},
		{text, text, "string"},
	} {
		for _, pair := range [][2]format.Column{{c.a, c.b}, {c.b, c.a}} {
			if to, err := format.MergeInferred(pair[0], pair[1]); err != nil || to.String() != c.want {
				t.Errorf("%v and %v: %v, %v, want %s", pair[0], pair[1], to, err, c.want)
			}
		}
	}
}

func TestRowsWidensTypesAndFillsInNulls(t *testing.T) {
	var blocks [][]format.Column
	rows := format.NewRows("file", func(c []format.Column) error { blocks = append(blocks, c); return nil })
	list := func(v ...int64) batch.Column { return batch.Ragged("", [][]int64{v}) }
	for _, row := range []map[string]any{
		{"a": int64(1), "c": "x"},
		{"b": 0.5, "a": int64(2)},
		{"a": 2.5, "d": list(1, 2)},
		{"b": nil, "d": list(3), "e": true},
	} {
		for _, name := range []string{"a", "b", "c", "d", "e"} {
			if v, ok := row[name]; ok {
				if err := rows.Set(name, v); err != nil {
					t.Fatal(err)
				}
			}
		}
		if err := rows.End(); err != nil {
			t.Fatal(err)
		}
	}
	if err := rows.Set("e", "text"); err == nil || !strings.Contains(err.Error(), `file: row 4: column "e" has incompatible types bool and string`) {
		t.Errorf("a column with booleans takes text: %v", err)
	}
	if err := rows.Flush(); err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, c := range blocks[0] {
		if err := parttest.Check(c, 4); err != nil {
			t.Error(err)
		}
		got = append(got, fmt.Sprintln(c.Name, c, c.Data, c.Offsets, c.Null))
	}
	a := batch.Values("", []float64{1, 2, 2.5, 0}).Data
	b := batch.Values("", []float64{0, 0.5, 0, 0}).Data
	d := batch.Values("", []int64{1, 2, 3}).Data
	want := []string{
		fmt.Sprintln("a float64", a, "[] [false false false true]"), "c string [120] [0 1 1 1 1] [false true true true]\n",
		fmt.Sprintln("b float64", b, "[] [true false true true]"), fmt.Sprintln("d int64[-1]", d, "[0 0 0 2 3] [true true false false]"),
		"e bool [0 0 0 1] [] [true true true false]\n",
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, ""), strings.Join(want, ""))
	}
}
