package groups

import (
	"fmt"
	"testing"
)

func TestStrategiesMatchPackageDocExample(t *testing.T) {
	lengths := []int{5, 10, 3, 1, 4}
	for _, c := range []struct {
		strategy Strategy
		size     int
		want     string // the document, offset and length of each segment
	}{
		{Concat, 8, "[[{0 0 5} {1 0 3}] [{1 3 7} {2 0 1}] [{2 1 2} {3 0 1} {4 0 4}]]"},
		{BestFit, 8, "[[{1 0 8}] [{0 0 5} {2 0 3}] [{4 0 4} {1 8 2} {3 0 1}]]"},
		{Buckets, 10, "[[{1 0 10}] [{0 0 5} {4 0 4}] [{2 0 3} {3 0 1}]]"},
	} {
		if got := fmt.Sprint(c.strategy.Rows(lengths, c.size)); got != c.want {
			t.Errorf("%s: got %s, want %s", c.strategy, got, c.want)
		}
	}
}
