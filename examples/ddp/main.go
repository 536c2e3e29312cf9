// Ddp trains a net on as many ranks as a launcher starts. It evaluates the net
// after each epoch, saves checkpoints, and resumes from them.
//
//	go build ./examples/ddp
//	shardfeed launch --nproc 2 -- ./ddp DIR
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"path/filepath"

	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/loop"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/optim"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

func main() {
	flag.Parse()
	ctx := context.Background()
	world, err := rendezvous.FromEnv() // RANK, WORLD_SIZE, …, as torchrun sets them
	if err != nil {
		log.Fatal(err)
	}
	group, err := local.Join(ctx, world)
	if err != nil {
		log.Fatal(err)
	}
	if err := trainer.Run(group, func() error { return train(ctx, group, flag.Arg(0)) }); err != nil {
		log.Fatal(err)
	}
}

func train(ctx context.Context, group trainer.Group, dir string) error {
	cfg := pipeline.Config{GlobalBatch: 128, Seed: 42, Rank: group.Rank(), World: group.Size()}
	data, err := pipeline.Open(ctx, filepath.Join(dir, "train"), cfg)
	if err != nil {
		return err
	}
	defer data.Close()
	test, err := pipeline.Open(ctx, filepath.Join(dir, "test"), cfg)
	if err != nil {
		return err
	}
	defer test.Close()
	run := loop.Run{
		Data: data, Epochs: 2, Test: test,
		Model:      &nn.Classifier{Net: nn.MLP(784, 512, 10)},
		Checkpoint: "checkpoints", Resume: true,
		OnEpoch: func(e loop.Epoch) error {
			if group.Rank() == 0 {
				fmt.Printf("epoch %d: loss %.3f, accuracy %.1f %%\n", e.Epoch, e.Loss, 100*e.Score.All().Accuracy())
			}
			return nil
		},
	}
	updates, err := run.Updates(group) // the same on all ranks, unlike data.Steps
	if err != nil {
		return err
	}
	run.Optimizer = &optim.SGD{LR: optim.Linear(0.2, updates), Momentum: 0.9}
	_, err = run.Train(ctx, group)
	return err
}
