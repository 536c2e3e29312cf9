package nn_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/loop"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/optim"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
)

// lineImages is a dataset of 8×8 images, each showing a horizontal or a vertical line.
type lineImages struct{}

func (lineImages) Len() int { return 16 }

func (lineImages) Read(_ context.Context, step batch.Step) (*batch.Batch, error) {
	pixels := make([]uint8, 64*len(step.Samples))
	var labels []int64
	for row, n := range step.Samples {
		for i := range 8 {
			x, y := i, n/2
			if n%2 == 1 {
				x, y = y, x
			}
			pixels[64*row+8*y+x] = 255
		}
		labels = append(labels, int64(n%2))
	}
	return batch.From(step, batch.Values("image", pixels, 1, 8, 8), batch.Values("label", labels))
}

// This example trains a ResNet on two ranks with synchronized BatchNorm. ResNet18 and ResNet34 are used in the same
// way.
func ExampleSmallResNet() {
	train := func(ctx context.Context, group *local.Group) error {
		net := nn.SmallResNet(1, 8, 8, 2)
		result, err := loop.Run{
			Data:      lineImages{},
			Test:      lineImages{},
			Order:     sampler.Distributed{Global: 16},
			Epochs:    40,
			Model:     &nn.Classifier{Net: nn.SyncBatchNorm(net, group)},
			Optimizer: &optim.SGD{LR: optim.Constant(0.05)},
		}.Train(ctx, group)
		if err == nil && group.Rank() == 0 {
			fmt.Printf("accuracy %.2f\n", result.Score.All().Accuracy())
		}
		return err
	}
	if err := local.Spawn(context.Background(), 2, train).Wait(); err != nil {
		panic(err)
	}
	// Output: accuracy 1.00
}

// parabola is a dataset with inputs x from -1 to 1 and targets 3x²+x.
type parabola struct{}

func (parabola) Len() int { return 21 }

func (parabola) Read(_ context.Context, step batch.Step) (*batch.Batch, error) {
	var inputs, targets []float32
	for _, n := range step.Samples {
		x := float32(n)/10 - 1
		inputs = append(inputs, x)
		targets = append(targets, 3*x*x+x)
	}
	return batch.From(step, batch.Values("input", inputs), batch.Values("target", targets))
}

// fit trains net on the parabola dataset and prints the mean squared error.
func fit(net ...nn.Layer) {
	train := func(ctx context.Context, group *local.Group) error {
		result, err := loop.Run{
			Data:      parabola{},
			Test:      parabola{},
			Order:     sampler.Distributed{Global: 21},
			Epochs:    300,
			Model:     &nn.Regressor{Net: net},
			Optimizer: &optim.SGD{LR: optim.Constant(0.02), Momentum: 0.9},
		}.Train(ctx, group)
		fmt.Printf("%d rows, mean squared error %.4f\n", result.Score.Rows, result.Score.MeanLoss())
		return err
	}
	if err := local.Spawn(context.Background(), 1, train).Wait(); err != nil {
		panic(err)
	}
}

// square is a layer without parameters: y = x².
type square struct{ x, y, dx nn.Matrix }

func (*square) Params() []*trainer.Param { return nil }
func (*square) Init(*rand.Rand)          {}
func (*square) Gradient(nn.Matrix)       {}

func (l *square) Forward(_ *nn.Pass, x nn.Matrix) (nn.Matrix, error) {
	l.x = x
	l.y = l.y.Resize(x.Rows, x.Cols)
	for i, v := range x.Data {
		l.y.Data[i] = v * v
	}
	return l.y, nil
}

func (l *square) Backward(_ *nn.Pass, dy nn.Matrix) (nn.Matrix, error) {
	l.dx = l.dx.Resize(dy.Rows, dy.Cols)
	for i, v := range dy.Data {
		l.dx.Data[i] = 2 * l.x.Data[i] * v
	}
	return l.dx, nil
}

// This example uses a custom layer in a Regressor.
func ExampleLayer() {
	fit(&nn.Linear{Name: "fc1", In: 1, Out: 4}, new(square), &nn.Linear{Name: "fc2", In: 4, Out: 1})
	// Output: 21 rows, mean squared error 0.0000
}

// gate is a layer that multiplies the outputs of two branches elementwise: y = a(x)·b(x).
type gate struct {
	a, b   nn.Sequential
	ya, yb nn.Matrix
}

func (l *gate) Layers() []nn.Layer       { return []nn.Layer{&l.a, &l.b} }
func (l *gate) Params() []*trainer.Param { return slices.Concat(l.a.Params(), l.b.Params()) }

func (l *gate) Init(r *rand.Rand) {
	l.a.Init(r)
	l.b.Init(r)
}

func (l *gate) Forward(p *nn.Pass, x nn.Matrix) (y nn.Matrix, err error) {
	l.ya, err = l.a.Forward(p, x)
	if err != nil {
		return y, err
	}
	l.yb, err = l.b.Forward(p, x)
	if err != nil {
		return y, err
	}
	return multiplyElementwise(l.ya, l.yb), nil
}

func (l *gate) Gradient(dy nn.Matrix) {
	l.a.Gradient(multiplyElementwise(dy, l.yb))
	l.b.Gradient(multiplyElementwise(dy, l.ya))
}

func (l *gate) Backward(p *nn.Pass, dy nn.Matrix) (nn.Matrix, error) {
	da, err := l.a.Backward(p, multiplyElementwise(dy, l.yb))
	if err != nil {
		return nn.Matrix{}, err
	}
	db, err := l.b.Backward(p, multiplyElementwise(dy, l.ya))
	if err != nil {
		return nn.Matrix{}, err
	}
	return applyElementwise(da, db, func(a, b float32) float32 { return a + b }), nil
}

func multiplyElementwise(a, b nn.Matrix) nn.Matrix {
	return applyElementwise(a, b, func(a, b float32) float32 { return a * b })
}

func applyElementwise(a, b nn.Matrix, f func(a, b float32) float32) nn.Matrix {
	c := nn.Matrix{}.Resize(a.Rows, a.Cols)
	for i := range c.Data {
		c.Data[i] = f(a.Data[i], b.Data[i])
	}
	return c
}

// This example uses a custom layer that contains other layers. Each branch is a Sequential, which handles the
// backward pass through the layers of that branch.
func ExampleContainer() {
	product := &gate{
		a: nn.Sequential{Net: []nn.Layer{&nn.Linear{Name: "a", In: 2, Out: 4}}},
		b: nn.Sequential{Net: []nn.Layer{&nn.Linear{Name: "b", In: 2, Out: 4}}},
	}
	fit(&nn.Linear{Name: "fc1", In: 1, Out: 2}, product, &nn.Linear{Name: "fc2", In: 4, Out: 1})
	// Output: 21 rows, mean squared error 0.0000
}
