package gomlx_test

import (
	"context"
	"fmt"

	_ "github.com/gomlx/compute/gobackend"
	. "github.com/gomlx/gomlx/core/graph"
	"github.com/gomlx/gomlx/ml/layers"
	"github.com/gomlx/gomlx/ml/model"
	"github.com/gomlx/gomlx/ml/train"
	"github.com/gomlx/gomlx/ml/train/loss"
	"github.com/gomlx/gomlx/ml/train/optimizer"

	"github.com/gomlx/compute"

	"github.com/shardfeed/shardfeed/adapters/gomlx"
	"github.com/shardfeed/shardfeed/batch"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/sampler"
)

// readPairs returns a batch in which each row is a pair of numbers, labeled with their sum.
func readPairs(_ context.Context, step batch.Step) (*batch.Batch, error) {
	var pairs, sums []float32
	for _, n := range step.Samples {
		x, y := float32(n%10)/10, float32(n/10)/10
		pairs, sums = append(pairs, x, y), append(sums, x+y)
	}
	return batch.From(step, batch.Values("pair", pairs, 2), batch.Values("sum", sums, 1))
}

// This example trains a linear GoMLX model on batches from a loader.
func Example() {
	plan := sampler.Distributed{Order: sampler.Shuffled(100), Global: 8}.Batches()
	plan.DropLast = true
	data := &gomlx.Dataset{
		Epoch:  loader.New(plan, readPairs, loader.Config{}).Epoch,
		Inputs: []string{"pair"}, Labels: []string{"sum"},
	}
	linear := func(scope *model.Scope, _ any, inputs []*Node) []*Node {
		return []*Node{layers.Dense(scope, inputs[0], true, 1)}
	}
	trainer := train.NewTrainer(compute.MustNew(), model.NewStore(), linear, loss.MeanSquaredError, optimizer.Adam().LearningRate(0.05).Done(), nil, nil)
	metrics, err := train.NewLoop(trainer).RunEpochs(data, 50)
	if err != nil {
		fmt.Println(err)
		return
	}
	fmt.Printf("%d epochs, loss %.3f\n", data.Next, metrics[0].Value())
	// Output: 50 epochs, loss 0.000
}
