package train

import (
	"math"
	"testing"

	"github.com/shardfeed/shardfeed/trainer/optim"
)

// In a run that is shorter than its warm-up, the learning rate rises towards --lr
// with each schedule.
func TestWarmupOfAShortRun(t *testing.T) {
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
