package train

import (
	"math"
	"strconv"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/optim"
)

func TestEveryModelHasDefaultLearningRates(t *testing.T) {
	for _, model := range models {
		for _, optimizer := range optimizers {
			if rate, err := strconv.ParseFloat(defaultLearningRates[optimizer+" "+model], 64); err != nil || rate <= 0 {
				t.Errorf("--model %s --optimizer %s: the default rate is %v (%v), want a positive number", model, optimizer, rate, err)
			}
		}
	}
}

// With 1,000 classes, the ResNets have as many parameters as those of torchvision.
func TestResNetsHaveStandardSizes(t *testing.T) {
	for model, want := range map[string]int{"resnet18": 11_689_512, "resnet34": 21_797_672} {
		o := options{model: model, classes: 1000}
		net, err := o.buildNetwork(&imagePipeline{shape: []int{3, 224, 224}}, nil)
		if err != nil {
			t.Fatal(err)
		}
		got := 0
		for _, layer := range net {
			for _, p := range layer.Params() {
				if p.Role == trainer.Trained {
					got += batch.Field{Shape: p.Shape}.Values()
				}
			}
		}
		if got != want {
			t.Errorf("--model %s has %d parameters, want %d", model, got, want)
		}
	}
}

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
