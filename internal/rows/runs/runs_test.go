package runs

import (
	"slices"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestJoin(t *testing.T) {
	for _, c := range []struct{ rows, units, want []int }{
		{[]int{2, 3, 4, 5}, []int{2, 3, 4, 5}, []int{1, 10, 100, 1000}},
		{[]int{2, 3, 4, 5}, []int{9, 5}, []int{111, 1000}},
		{[]int{2, 3, 4, 5}, []int{1, 1, 0, 2, 2, 3, 5}, []int{1, 110, 1000}},
		{[]int{0, 3, 0, 5}, []int{3, 5}, []int{1, 10, 100, 1000}},
		{[]int{1, 0, 2, 0}, []int{3}, []int{111, 1000}},
	} {
		if got := Join([]int{1, 10, 100, 1000}, c.rows, c.units); !slices.Equal(got, c.want) {
			t.Errorf("runs %v in units %v: got %v, want %v", c.rows, c.units, got, c.want)
		}
	}
}
