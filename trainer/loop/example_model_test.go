package loop_test

import (
	"context"
	"fmt"
	"math"
	"os"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/checkpoint"
	"github.com/shardfeed/shardfeed/trainer/loop"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/optim"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
)

// doubles is a dataset of pairs (x, y) with y = 2x.
type doubles struct{}

func (doubles) Len() int { return 10 }

func (doubles) Read(_ context.Context, step batch.Step) (*batch.Batch, error) {
	var x, y []float32
	for _, n := range step.Samples {
		x = append(x, float32(n)/10)
		y = append(y, float32(n)/5)
	}
	return batch.From(step, batch.Values("x", x), batch.Values("y", y))
}

// linearModel is the model y = w·x. Its loss is the squared error.
type linearModel struct{ w trainer.Param }

func (m *linearModel) Params() []*trainer.Param { return []*trainer.Param{&m.w} }

func (m *linearModel) Init(seed uint64) error { return m.w.Value.Write([]float32{0}) }

// lossAndGradient returns the loss of a batch and its gradient, summed over the rows.
func (m *linearModel) lossAndGradient(b *batch.Batch) (loss, gradient float64) {
	x := batch.View[float32](b.Column("x"))
	y := batch.View[float32](b.Column("y"))
	for i := range b.Rows() { // Rows excludes padding
		miss := m.w.Value.Host[0]*x[i] - y[i]
		loss += float64(miss * miss)
		gradient += float64(2 * miss * x[i])
	}
	return loss, gradient
}

func (m *linearModel) Step(_ context.Context, b *batch.Batch, scale float64, ready func(param int)) (float64, error) {
	loss, gradient := m.lossAndGradient(b)
	rows := float64(max(1, b.Rows()))
	m.w.Grad.Host[0] += float32(scale * gradient / rows)
	ready(0)
	return loss / rows, nil
}

func (m *linearModel) Evaluate(_ context.Context, b *batch.Batch, score *nn.Score) error {
	loss, _ := m.lossAndGradient(b)
	score.Loss += loss
	score.Rows += b.Rows()
	return nil
}

// This example trains a custom model on two ranks, and keeps the checkpoint with the lowest root mean squared error.
func ExampleRun_ownModel() {
	dir, err := os.MkdirTemp("", "checkpoints")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(dir)
	rmse := func(s nn.Score) float64 { return math.Sqrt(s.MeanLoss()) }
	train := func(ctx context.Context, group *local.Group) error {
		_, err := loop.Run{
			Data:       doubles{},
			Test:       doubles{},
			Order:      sampler.Distributed{Global: 10},
			Epochs:     5,
			Model:      &linearModel{trainer.Param{Name: "w", Shape: []int{1}}},
			Optimizer:  &optim.SGD{LR: optim.Constant(1)},
			Checkpoint: dir,
			Best:       loop.Metric{Name: "rmse", Value: rmse, Lower: true},
		}.Train(ctx, group)
		return err
	}
	if err := local.Spawn(context.Background(), 2, train).Wait(); err != nil {
		panic(err)
	}
	best, err := checkpoint.Load(dir, checkpoint.Best, nil)
	if err != nil {
		panic(err)
	}
	fmt.Printf("step %d: w is %.2f, the error %.3f\n", best.Step, best.Tensors[0].Data[0], -*best.Metric)
	// Output: step 5: w is 1.97, the error 0.016
}
