package selftest

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/cuda/gpu"
	"github.com/shardfeed/shardfeed/trainer/nn"
)

// This file compares single layers with the CPU. Their inputs, weights and output gradients are exact in every
// precision, so rounding cannot change the outcome of a ReLU or of max pooling.

// layerCase is a layer, or several that share a kernel, for images of side×side pixels.
type layerCase struct {
	name     string
	channels int
	net      []nn.Layer
}

// newLayerCases returns a fresh set of layers. Each uses only a few kernels that the previous ones did not, so the
// first failure narrows down the faulty kernel.
func newLayerCases() []layerCase {
	conv := func(in, out, kernel, stride int) layerCase {
		l := &nn.Conv2D{Name: "conv", In: in, Out: out, Height: side, Width: side, Kernel: kernel, Stride: stride, Padding: kernel / 2}
		return layerCase{fmt.Sprintf("a %d×%[1]d Conv2D of %d channels with stride %d", kernel, in, stride), in, []nn.Layer{l}}
	}
	norm := func() nn.Layer { return &nn.BatchNorm{Name: "norm", Channels: channels} }
	pool := func(size, stride int) nn.Layer {
		return &nn.MaxPool2D{Height: side, Width: side, Size: size, Stride: stride, Padding: size / 2}
	}
	return []layerCase{
		{"Linear", channels, []nn.Layer{&nn.Linear{Name: "linear", In: imageSize, Out: 5}}},
		{"ReLU", channels, []nn.Layer{new(nn.ReLU)}},
		{"Dropout", channels, []nn.Layer{&nn.Dropout{P: 0.3}}},
		{"MaxPool2D", channels, []nn.Layer{pool(2, 2), &nn.MaxPool2D{Height: 4, Width: 4, Size: 3, Stride: 1}}},
		{"GlobalAvgPool", channels, []nn.Layer{&nn.GlobalAvgPool{Height: side, Width: side}}},
		{"BatchNorm", channels, []nn.Layer{norm()}},
		{"BatchNorm with a shortcut and ReLU", channels, []nn.Layer{&nn.Residual{Main: []nn.Layer{norm()}}, new(nn.ReLU)}},
		{"BatchNorm with ReLU and MaxPool2D", channels, []nn.Layer{norm(), new(nn.ReLU), pool(3, 2)}},
		conv(channels, 16, 7, 2), conv(16, 16, 3, 1), conv(16, 32, 3, 2), conv(16, 32, 1, 2),
	}
}

// withSource prepends a Linear layer that turns one-hot rows into images. Its weights are then the input of c, and
// their gradient is the gradient with respect to that input.
func (c layerCase) withSource() []nn.Layer {
	source := &nn.Linear{Name: "input", In: rowsPerRank, Out: c.channels * side * side}
	toImage := &nn.MaxPool2D{Height: side, Width: side, Size: 1}
	return append([]nn.Layer{source, toImage}, c.net...)
}

// exactValues fills values with random multiples of 1/16 from -1 to 1.
func exactValues(values []float32, seed int) []float32 {
	random := rand.New(rand.NewPCG(uint64(seed), 2))
	for i := range values {
		values[i] = float32(random.IntN(33)-16) / 16
	}
	return values
}

// checkLayers compares the outputs and gradients of each layer with the CPU's.
func (t *tester) checkLayers(ctx context.Context, p precision) error {
	oneHot := make([]float32, rowsPerRank*rowsPerRank)
	step := batch.Step{Samples: make([]int, rowsPerRank)}
	for row := range rowsPerRank {
		oneHot[row*rowsPerRank+row], step.Samples[row] = 1, row
	}
	onHost, err := batch.From(step, batch.Values("input", oneHot, rowsPerRank))
	if err != nil {
		return err
	}
	uploaded, err := t.uploadBatch(ctx, onHost)
	if err != nil {
		return err
	}
	onCPU := newLayerCases()
	for i, c := range newLayerCases() {
		want, err := runLayer(ctx, onHost, allocOnHost, func(loss nn.Loss) trainer.Model[*batch.Batch] {
			return &nn.Model{Net: onCPU[i].withSource(), Loss: loss}
		})
		if err != nil {
			return err
		}
		got, err := runLayer(ctx, uploaded, t.engine.Alloc, func(loss nn.Loss) trainer.Model[*batch.Batch] {
			model := gpu.NewModel(t.engine, c.withSource(), "input", loss)
			model.SetPrecision(p.name)
			return model
		})
		for k := 0; k < len(got) && err == nil; k++ {
			err = compareNorms(got[k], want[k], p.tolerance)
		}
		if err != nil {
			return fmt.Errorf("test of %s failed: %w", c.name, err)
		}
	}
	return nil
}

func allocOnHost(n int) (trainer.Floats, error) { return trainer.Floats{Host: make([]float32, n)}, nil }

// runLayer runs one forward and backward pass, and returns the outputs and the gradients.
func runLayer(
	ctx context.Context,
	b *batch.Batch,
	alloc func(n int) (trainer.Floats, error),
	newModel func(nn.Loss) trainer.Model[*batch.Batch],
) (results []trainer.Tensor, err error) {
	model := newModel(func(y nn.Matrix, _ *batch.Batch, dy nn.Matrix) (float64, error) {
		results = append(results, trainer.Tensor{Name: "the output", Data: slices.Clone(y.Data)})
		exactValues(dy.Data, -1)
		return 0, nil
	})
	for i, p := range model.Params() {
		both, err := alloc(2 * p.Len())
		if err != nil {
			return nil, err
		}
		p.Value, p.Grad = both.Slice(0, p.Len()), both.Slice(p.Len(), 2*p.Len())
		if err := p.Value.Write(exactValues(make([]float32, p.Len()), i)); err != nil {
			return nil, err
		}
	}
	if _, err := model.Step(ctx, b, 1, func(int) {}); err != nil {
		return nil, err
	}
	for _, p := range model.Params() {
		if p.Name == "input.bias" { // before a BatchNorm, this gradient is mostly rounding error
			continue
		}
		gradient := trainer.Tensor{Name: "the gradient of " + p.Name, Data: make([]float32, p.Len())}
		if err := p.Grad.Read(gradient.Data); err != nil {
			return nil, err
		}
		results = append(results, gradient)
	}
	return results, nil
}

// compareNorms returns an error if the norm of got - want exceeds tolerance times the norm of want.
func compareNorms(got, want trainer.Tensor, tolerance float64) error {
	var difference, norm float64
	for i, w := range want.Data {
		d := float64(got.Data[i] - w)
		difference += float64(d * d)
		norm += float64(float64(w) * float64(w))
	}
	difference, norm = math.Sqrt(difference), math.Sqrt(norm)
	if difference <= tolerance*norm {
		return nil
	}
	return fmt.Errorf("%s has a relative error of %.2g on the GPU, but at most %g is expected", got.Name, difference/norm, tolerance)
}
