package trainer_test

import (
	"maps"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/tracetest"
)

func TestAllReducesAppearInExecutionTrace(t *testing.T) {
	const steps, ranks, buckets = 5, 2, 3
	got := map[string]int{}
	for _, edge := range tracetest.Regions(t, func() { trainWithSplits(t, steps, [][]int{{0, 6, 12}}) }) {
		got[edge]++
	}
	want := map[string]int{"+shardfeed.all-reduce": steps * ranks * buckets, "-shardfeed.all-reduce": steps * ranks * buckets}
	if !maps.Equal(got, want) {
		t.Errorf("the regions are %v, want %v", got, want)
	}
}
