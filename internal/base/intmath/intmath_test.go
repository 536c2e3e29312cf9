package intmath

import (
	"math"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestCeilDiv(t *testing.T) {
	for _, c := range []struct{ n, d, want int }{
		{0, 4, 0},
		{1, 4, 1},
		{8, 4, 2},
		{9, 4, 3},
		{-5, 4, -1},
		{math.MaxInt, 2, math.MaxInt/2 + 1},
	} {
		if got := CeilDiv(c.n, c.d); got != c.want {
			t.Errorf("CeilDiv(%d, %d) = %d, want %d", c.n, c.d, got, c.want)
		}
	}
}

func TestSum(t *testing.T) {
	if empty, some := Sum(nil), Sum([]int{3, -1, 5}); empty != 0 || some != 7 {
		t.Errorf("got %d and %d, want 0 and 7", empty, some)
	}
}

func TestRoundUp(t *testing.T) {
	for n, want := range []int{0, 3, 3, 3, 6} {
		if got := RoundUp(n, 3); got != want {
			t.Errorf("RoundUp(%d, 3) = %d, want %d", n, got, want)
		}
	}
}
