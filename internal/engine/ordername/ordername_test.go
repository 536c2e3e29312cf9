package ordername

import (
	"math"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/sampler"
)

func TestParse(t *testing.T) {
	rows := []int{4, 0, 5}
	for name, want := range map[string]sampler.Order{
		"sequential": sampler.Sequential(9), "keyed": sampler.Shuffled(9), "torch": sampler.Torch(9), "lanes": sampler.Interleaved(rows, 0),
	} {
		order, err := Parse(name, rows, 0, 0)
		if err != nil || order.String() != want.String() || order.Len() != 9 {
			t.Errorf("Parse(%q) = %v, %v, want %v", name, order, err, want)
		}
	}
	if order, err := Parse("lanes", rows, 0, 1); err != nil || order.String() != sampler.Interleaved(rows, 1).String() {
		t.Errorf("Parse with one lane = %v, %v; want Interleaved with one lane", order, err)
	}
	for _, tt := range []struct {
		name  string
		rows  []int
		lanes int
		want  string
	}{
		{"random", rows, 0, `sampler: unknown order "random"; use shuffled, interleaved, torch or sequential`},
		{"torch", []int{-1}, 0, "sampler: shard 0 has a negative row count -1"},
		{"keyed", []int{1, math.MaxInt}, 0, "sampler: the total row count overflows int at shard 1, which has 9223372036854775807 rows"},
		{"lanes", rows, -1, "sampler: invalid number of lanes -1: must be positive, or 0 for the default"},
		{"keyed", rows, 3, "sampler: sampling order \"keyed\" does not support lanes (a limit on the shards read at a time); use \"interleaved\", or omit the number of lanes"},
	} {
		if order, err := Parse(tt.name, tt.rows, 0, tt.lanes); err == nil || err.Error() != tt.want || order != nil {
			t.Errorf("Parse(%q) = %v, %v; want error %q", tt.name, order, err, tt.want)
		}
	}
}
