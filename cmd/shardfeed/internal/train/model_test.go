package train

import (
	"math"
	"testing"

	"github.com/shardfeed/shardfeed/trainer/optim"
)

// With every schedule, the learning rate rises toward --lr at the usual rate, even if the run ends before the warmup
// does.
func TestWarmupLongerThanRun(t *testing.T) {
	for _, schedule := range schedules {
		o := options{optimizer: "sgd", lr: 0.5, schedule: schedule, warmup: 10}
		for _, updates := range []int{4, 10} {
			sgd := o.newOptimizer(updates).(*optim.SGD)
			if got := sgd.LR(2); math.Abs(got-0.1) > 1e-12 {
				t.Errorf("%s, %d updates: the rate after 2 of 10 is %v, want 0.1", schedule, updates, got)
			}
		}
	}
}
