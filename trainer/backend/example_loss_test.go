package backend_test

import (
	"context"
	"fmt"
	"log"
	"math"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/trainer/backend"
	"github.com/shardfeed/shardfeed/trainer/loop"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/optim"
)

// binaryCrossEntropy is equivalent to PyTorch's nn.BCEWithLogitsLoss.
func binaryCrossEntropy(y nn.Matrix, b *batch.Batch, dy nn.Matrix) (loss float64, err error) {
	n := float64(len(y.Data))
	for i, target := range batch.Append([]float64{}, b.Column("target")) {
		z := float64(y.Data[i])
		loss += max(z, 0) - z*target + math.Log1p(math.Exp(-math.Abs(z)))
		dy.Data[i] = float32((1/(1+math.Exp(-z)) - target) / n)
	}
	return loss / n, nil
}

// circleDataset(n) is a dataset of n points on the unit circle. The targets are their coordinates, scaled to [0, 1].
type circleDataset int

func (c circleDataset) Len() int { return int(c) }

func (circleDataset) Read(_ context.Context, step batch.Step) (*batch.Batch, error) {
	var points, targets []float32
	for _, sample := range step.Samples {
		y, x := math.Sincos(float64(sample))
		points = append(points, float32(x), float32(y))
		targets = append(targets, float32(x+1)/2, float32(y+1)/2)
	}
	return batch.From(step, batch.Values("point", points, 2), batch.Values("target", targets, 2))
}

// This program trains with a custom loss, on CPUs or on GPUs.
func ExampleBackend_Model() {
	ctx := context.Background()
	process, err := backend.Join(ctx)
	if err != nil {
		log.Fatal(err)
	}
	defer process.Close()
	result, err := loop.Run{
		Model:     process.Model(nn.MLP(2, 8, 2), "point", binaryCrossEntropy),
		Device:    process.Device,
		Data:      circleDataset(30),
		Order:     sampler.Distributed{Global: 8},
		Epochs:    5,
		Optimizer: &optim.SGD{LR: optim.Constant(0.1)},
	}.Train(ctx, process.Group)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("loss %.2f\n", result.Loss)
	// Output:
	// loss 0.68
}
