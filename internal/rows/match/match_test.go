package match

import (
	"slices"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestRowsReturnsOriginalIndexOfEachSample(t *testing.T) {
	got := Rows([]int{9, 7, 5, 7, 7}, []int{7, 8, 9, 7})
	if want := []int{2, 0, -1, 3, 3}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
