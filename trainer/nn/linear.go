package nn

import (
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"

	"github.com/viterin/vek/vek32"

	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/nn/internal/gemm"
	"github.com/shardfeed/shardfeed/trainer/nn/internal/simd"
)

// Linear computes y = x·Wᵀ + b, as PyTorch's nn.Linear. Its parameters are
// Name.weight, of shape [Out In], and Name.bias, of shape [Out].
type Linear struct {
	Name    string
	In, Out int // number of inputs and outputs

	affine
	recomputer
	x     Matrix
	y, dx Matrix
}

// Params returns the weight and the bias.
func (l *Linear) Params() []*trainer.Param {
	fields := paramSpec{name: l.Name, in: l.In, out: l.Out}
	if l.isStale(fields) {
		l.replace(fields, newWeightAndBias(l.Name, l.Out, l.In))
	}
	return l.params
}

// Init sets weight and bias to random values between ±1/√In, as PyTorch does.
func (l *Linear) Init(r *rand.Rand) { initUniform(r, l.Params(), l.In) }

func (l *Linear) name() string { return cmp.Or(l.Name, "Linear") }

func (l *Linear) outputShape(in shape) (shape, error) {
	if min(l.In, l.Out) < 1 {
		return shape{}, fmt.Errorf("layer %s: In (%d) and Out (%d) must both be at least 1", l.name(), l.In, l.Out)
	}
	return featureShape(l.Out), in.check(l.name(), flatShape(l.In))
}

// Forward returns x·Wᵀ + b.
func (l *Linear) Forward(p *Pass, x Matrix) (Matrix, error) {
	out, err := p.enterLayer(l, x)
	if err != nil {
		return Matrix{}, err
	}
	l.x = x
	l.recordForward(p)
	y := p.allocOutput(&l.y, x.Rows, out)
	if x.Rows == 0 {
		return y, nil
	}
	weight, bias := l.Params()[0].Value.Host, l.Params()[1].Value.Host
	p.multiplier(&l.affine).Multiply(gemm.Product{
		Layout: gemm.NT, C: y.Data, A: x.Data, B: weight,
		M: x.Rows, N: l.Out, K: l.In,
	})
	for i := range y.Rows {
		vek32.Add_Inplace(y.Row(i), bias)
	}
	return y, nil
}

// Gradient adds dyᵀ·x to the gradient of the weight, and the sum of the rows of
// dy to the gradient of the bias.
func (l *Linear) Gradient(dy Matrix) {
	if l.restoreActivations() != nil {
		return
	}
	weight, bias := l.params[0], l.params[1]
	if bias.Role == trainer.Trained {
		for i := range dy.Rows {
			vek32.Add_Inplace(bias.Grad.Host, dy.Row(i))
		}
	}
	if weight.Role == trainer.Trained && dy.Rows > 0 {
		l.mul.Multiply(gemm.Product{
			Layout: gemm.TN, Mode: gemm.Accumulate, C: weight.Grad.Host, A: dy.Data, B: l.x.Data,
			M: l.Out, N: l.In, K: dy.Rows,
		})
	}
}

// Backward returns dy·W.
func (l *Linear) Backward(_ *Pass, dy Matrix) (Matrix, error) {
	if err := l.restoreActivations(); err != nil {
		return Matrix{}, err
	}
	l.dx = l.dx.Resize(dy.Rows, l.In)
	if dy.Rows > 0 {
		l.mul.Multiply(gemm.Product{
			Layout: gemm.NN, C: l.dx.Data, A: dy.Data, B: l.params[0].Value.Host,
			M: dy.Rows, N: l.In, K: l.Out,
		})
	}
	return l.dx, nil
}

// affine holds the parameters and the matrix multiplier of a Linear or Conv2D layer.
type affine struct {
	layerParams
	mul gemm.Multiplier
}

// multiplier returns the layer's matrix multiplier, creating it on first use from the BLAS library that is selected
// at that time.
func (a *affine) multiplier() gemm.Multiplier {
	if a.mul == nil {
		a.mul = gemm.Current().New()
	}
	return a.mul
}

// newWeightAndBias returns two parameters: name.weight with the given shape, and name.bias with length shape[0].
func newWeightAndBias(name string, shape ...int) []*trainer.Param {
	return []*trainer.Param{newParam(name+".weight", shape...), newParam(name+".bias", shape[0])}
}

// initUniform fills params with random values drawn uniformly between -1/√fanIn and 1/√fanIn.
func initUniform(r *rand.Rand, params []*trainer.Param, fanIn int) {
	bound := 1 / math.Sqrt(float64(fanIn))
	for _, p := range params {
		for i := range p.Value.Host {
			p.Value.Host[i] = float32((2*r.Float64() - 1) * bound)
		}
	}
}

// ReLU computes y = max(x, 0). A NaN stays NaN, so that it is visible in the
// loss.
type ReLU struct {
	noParams
	recomputer
	y, dx Matrix
	// These fields detect a ReLU that is used twice in a custom model, which may not validate its layers.
	numForwards   int  // number of training Forward calls since the last Backward
	isOverwritten bool // whether a later Forward overwrote the y that the next Backward needs
}

func (l *ReLU) name() string { return "ReLU" }

func (l *ReLU) outputShape(in shape) (shape, error) { return in, nil }

// Forward returns max(x, 0).
func (l *ReLU) Forward(p *Pass, x Matrix) (Matrix, error) {
	out, err := p.enterLayer(l, x)
	if err != nil {
		return Matrix{}, err
	}
	if p != nil && p.Train {
		l.numForwards++
	}
	l.isOverwritten = false
	l.recordForward(p)
	y := p.allocElementwiseOutput(&l.y, x, out)
	simd.ReLU(y.Data, x.Data)
	return y, nil
}

// Backward returns dy, with 0 wherever y is 0.
func (l *ReLU) Backward(_ *Pass, dy Matrix) (Matrix, error) {
	if err := l.restoreActivations(); err != nil {
		return Matrix{}, err
	}
	if l.isOverwritten {
		return Matrix{}, usedTwiceError(l.name())
	}
	l.isOverwritten = l.numForwards > 1
	l.numForwards = 0
	l.dx = l.dx.Resize(dy.Rows, dy.Cols)
	simd.ReLUGradient(l.dx.Data, dy.Data, l.y.Data)
	return l.dx, nil
}
