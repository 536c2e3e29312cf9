package engine

import (
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine/tally"
)

func TestStepFinderReusesCachedSteps(t *testing.T) {
	planned := 0
	at := func(index int) batch.Step {
		planned++
		return batch.Step{Index: index, Samples: []int{index}}
	}
	p, finder := new(samplingPlan), new(stepFinder)
	finder.loaderPlan.Store(p)
	finder.latestEpoch.Store(&epochSteps{stepAt: at})
	p.recent.wrap(at)(3).Samples[0] = -1 // simulate a reader that replaces a bad row
	if got := finder.find(tally.Position{Step: 3}).Samples; !slices.Equal(got, []int{3}) || planned != 1 {
		t.Errorf("step 3 has the samples %v, and was planned %d times; want [3], planned once", got, planned)
	}
	other := 3 + len(p.recent)
	if got := finder.find(tally.Position{Step: other}).Samples; !slices.Equal(got, []int{other}) {
		t.Errorf("samples of step %d = %v, want [%d]", other, got, other)
	}
}
