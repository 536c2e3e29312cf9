package loop_test

import (
	"context"
	"fmt"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/trainer/loop"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/optim"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
)

// numbers is a dataset of the integers from 0 to 15, encoded as four bits. The label is 1 if the number is greater
// than 7, and 0 otherwise.
type numbers struct{}

func (numbers) Len() int { return 16 }

func (numbers) Read(_ context.Context, step batch.Step) (*batch.Batch, error) {
	var bits []float32
	var labels []int64
	for _, n := range step.Samples {
		bits = append(bits, float32(n&1), float32(n>>1&1), float32(n>>2&1), float32(n>>3&1))
		labels = append(labels, int64(n/8))
	}
	return batch.From(step, batch.Values("image", bits, 4), batch.Values("label", labels))
}

// This example trains a classifier on two ranks.
func ExampleRun() {
	train := func(ctx context.Context, group *local.Group) error {
		result, err := loop.Run{
			Data:      numbers{},
			Test:      numbers{},
			Order:     sampler.Distributed{Global: 4, Seed: 1},
			Epochs:    20,
			Model:     &nn.Classifier{Net: nn.MLP(4, 8, 2)},
			Optimizer: &optim.SGD{LR: optim.Constant(0.5)},
		}.Train(ctx, group)
		if err == nil && group.Rank() == 0 {
			fmt.Printf("%d updates, accuracy %.2f\n", result.Updates, result.Score.All().Accuracy())
		}
		return err
	}
	if err := local.Spawn(context.Background(), 2, train).Wait(); err != nil {
		panic(err)
	}
	// Output: 80 updates, accuracy 1.00
}
