package inspect

import (
	"testing"

	"github.com/shardfeed/shardfeed/batch"
)

func TestFormatCell(t *testing.T) {
	for _, c := range []struct {
		values batch.Column
		column columnInfo
		want   string
	}{
		{batch.Values("x", []uint64{1, 1<<63 + 5}), columnInfo{Type: "uint64"}, "1 9223372036854775813"},
		{batch.Values("x", []int64{-1, 0, 1, 2}), columnInfo{Type: "int64", Classes: []string{"cat", "dog"}}, "-1 cat dog 2"},
		{batch.Values("x", []uint8{0, 1}), columnInfo{Type: "bool"}, "false true"},
		{batch.Values("x", []float32{0.5}), columnInfo{Type: "float32"}, "0.5"},
	} {
		if got := formatCell(c.values, c.column); got != c.want {
			t.Errorf("got %s, want %s", got, c.want)
		}
	}
}
