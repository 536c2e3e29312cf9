package writing

import (
	"slices"
	"testing"
)

// Splitting a batch preserves the mapping from output rows to source rows, and the number of source rows consumed. A
// resumed job relies on that number to find its starting row.
func TestSplitPreservesSourceRowMapping(t *testing.T) {
	// The seven source rows produce 0, 1, 0, 2, 0, 1 and 1 output rows.
	whole := sourceRows{Rows: 5, Dropped: []int{0, 2, 5}, Continued: []int{1}}
	sources := []int{1, 3, 3, 5, 6}
	for n := 1; n < whole.Rows; n++ {
		head, tail := whole.splitAt(n)
		var got []int
		for row := range head.Rows {
			got = append(got, head.sourceRow(row))
		}
		for row := range tail.Rows {
			got = append(got, head.numConsumed()+tail.sourceRow(row))
		}
		if !slices.Equal(got, sources) || head.numConsumed()+tail.numConsumed() != 7 {
			t.Errorf("split after %d rows: they come from %v, and use up %d and %d rows", n, got, head.numConsumed(), tail.numConsumed())
		}
	}
}
