package trainer_test

import (
	"context"
	"fmt"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/optim"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
)

// This example trains a network to compute XOR on two ranks. Each rank processes half of the global batch.
func ExampleDDP() {
	train := func(ctx context.Context, group *local.Group) error {
		model := &nn.Classifier{Net: nn.MLP(2, 16, 2)}
		sgd := &optim.SGD{LR: optim.Constant(0.5)}
		ddp, err := trainer.New(ctx, group, model, sgd, trainer.Config{Seed: 1, GlobalBatch: 4})
		if err != nil {
			return err
		}
		a := float32(group.Rank())
		half, err := batch.From(batch.Step{Samples: []int{0, 1}},
			batch.Values("image", []float32{a, 0 /**/, a, 1}, 2),
			batch.Values("label", []uint8{uint8(group.Rank()), uint8(1 - group.Rank())}))
		if err != nil {
			return err
		}
		for ddp.Steps() < 200 {
			if _, err := ddp.Step(ctx, half); err != nil {
				return err
			}
		}
		classes, err := model.Predict(ctx, half, nil)
		if err != nil {
			return err
		}
		all, err := trainer.Gather(ctx, group, classes)
		if err == nil && group.Rank() == 0 {
			fmt.Println(all)
		}
		return err
	}
	if err := local.Spawn(context.Background(), 2, train).Wait(); err != nil {
		panic(err)
	}
	// Output: [[0 1] [1 0]]
}
