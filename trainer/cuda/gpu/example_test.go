package gpu_test

import (
	"context"
	"fmt"
	"log"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/cuda/gpu"
	"github.com/shardfeed/shardfeed/trainer/cuda/nccl"
	"github.com/shardfeed/shardfeed/trainer/loop"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/optim"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

// numbers is a dataset of the integers 0 to 15, encoded in binary. The label is 1 if the integer is greater than 7.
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

// This example trains with one GPU per rank. It runs as a single rank, or as several ranks when started by a launcher
// such as torchrun.
func Example() {
	ctx := context.Background()
	world, err := rendezvous.FromEnv()
	if err != nil {
		log.Fatal(err)
	}
	mine, err := gpu.Choose(world.LocalRank)
	if err != nil {
		log.Fatal(err)
	}
	engine, err := gpu.Open(mine.Ordinal)
	if err != nil {
		log.Fatal(err)
	}
	defer engine.Close()
	group, err := nccl.Join(ctx, world, engine)
	if err != nil {
		log.Fatal(err)
	}
	err = trainer.Run(group, func() error {
		result, err := loop.Run{
			Data: numbers{}, Test: numbers{}, Epochs: 20, Device: engine.Device,
			Order:     sampler.Distributed{Global: 4, Seed: 1},
			Model:     &gpu.Classifier{Net: nn.MLP(4, 8, 2)},
			Optimizer: &optim.SGD{LR: optim.Constant(0.5)},
		}.Train(ctx, group)
		if err == nil {
			fmt.Printf("%d updates, accuracy %.2f\n", result.Updates, result.Score.All().Accuracy())
		}
		return err
	})
	if err != nil {
		log.Fatal(err)
	}
	// Output: 80 updates, accuracy 1.00
}
