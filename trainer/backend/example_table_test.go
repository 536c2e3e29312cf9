package backend_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math"
	"os"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/backend"
	"github.com/shardfeed/shardfeed/trainer/checkpoint"
	"github.com/shardfeed/shardfeed/trainer/loop"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/optim"
)

// l1 is PyTorch's nn.L1Loss.
func l1(y nn.Matrix, b *batch.Batch, dy nn.Matrix) (loss float64, err error) {
	n := float64(len(y.Data))
	for i, target := range batch.Append([]float64{}, b.Column("target")) {
		if diff := float64(y.Data[i]) - target; diff != 0 {
			loss += math.Abs(diff)
			dy.Data[i] = float32(math.Copysign(1/n, diff))
		}
	}
	return loss / n, nil
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// This program trains a regression from a CSV file, with a custom loss, validation and early stopping.
// The file has the columns area, garden and target. The target is about 2*area, plus 1 if garden is true.
func Example_regression() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "checkpoints") // with several ranks, use one directory for all of them
	check(err)
	defer os.RemoveAll(dir)

	process, err := backend.Join(ctx)
	check(err)
	defer process.Close()
	features := shards.Options{Matrices: map[string][]string{"features": {"area", "garden"}}}
	heldOut, rest := pipeline.Files("testdata/houses.csv", features).Split(0.2, 42, nil)
	cfg := pipeline.Config{GlobalBatch: 8, Rank: process.Group.Rank(), World: process.Group.Size()}
	training, err := rest.Open(ctx, cfg)
	check(err)
	defer training.Close()
	validation, err := heldOut.Open(ctx, cfg)
	check(err)
	defer validation.Close()

	const patience = 3
	bestLoss, bestEpoch := math.Inf(1), 0
	result, err := loop.Run{
		Data: training, Test: validation, Epochs: 100,
		Model:      process.Model(nn.MLP(2, 1), "features", l1),
		Device:     process.Device,
		Optimizer:  &optim.SGD{LR: optim.Constant(0.05)},
		Checkpoint: dir, Keep: 1, Best: loop.Loss,
		OnEpoch: func(e loop.Epoch) error {
			if loss := e.Score.MeanLoss(); loss < bestLoss {
				bestLoss, bestEpoch = loss, e.Epoch
			}
			if e.Epoch-bestEpoch >= patience {
				return loop.ErrStopped
			}
			return nil
		},
	}.Train(ctx, process.Group)
	if !errors.Is(err, loop.ErrStopped) {
		check(err)
	}

	best, err := checkpoint.Load(dir, checkpoint.Best, nil)
	check(err)
	model := &nn.Model{Net: nn.MLP(2, 1), Input: "features"}
	check(trainer.Load(model, best.Tensors))
	house, err := batch.From(batch.Step{Samples: []int{0}}, batch.Values("features", []float32{1.5, 1}, 2))
	check(err)
	prices, err := model.Predict(ctx, house, nil)
	check(err)
	fmt.Printf("stopped after %d epochs; predicted price %.1f\n", result.Epochs, prices[0])
	// Output:
	// stopped after 30 epochs; predicted price 3.9
}
