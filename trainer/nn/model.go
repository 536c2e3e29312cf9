package nn

import (
	"cmp"
	"context"
	"errors"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/internal/hostloss"
)

// Loss is a custom loss function. y holds the net's outputs, one row for each row of b.
// The function returns the mean loss of the rows, and sets dy to the gradient of that
// mean with respect to y. dy has the size of y, and starts as zeros.
//
// All arguments are in host memory, even if the net runs on a GPU, and are valid only
// during the call. The batch has at least one row and no padding, and must not be modified.
// Nulls are not checked; see [batch.Batch.Null].
type Loss func(y Matrix, b *batch.Batch, dy Matrix) (float64, error)

// Model is a neural network that is trained with a custom [Loss]. It is a trainer.Model,
// and works like a [Classifier], also for concurrent calls and changes of Net.
// To run on either CPUs or GPUs, use Backend.Model in package backend, which has examples.
//
// Evaluate reports no classes, so the accuracy of its [Score] is 0. To measure accuracy,
// compare the outputs of [Model.Predict] with the labels.
type Model struct {
	// Net is the layers, in order.
	Net []Layer
	// Input is the column with the input: integers, float32 or float64. uint8 is
	// divided by 255, but booleans are 0 and 1. "" means input.
	Input string
	// Loss is required by Step and Evaluate.
	Loss Loss

	runner runner
	y, dy  Matrix // reusable buffers that are passed to Loss
}

// Params returns the parameters of all layers in order of use.
func (m *Model) Params() []*trainer.Param { return m.runner.params.get(m.Net) }

// Init initializes all parameters, as [Classifier.Init] does.
func (m *Model) Init(seed uint64) error { return m.runner.init(m.Net, seed) }

// Step returns the loss of the batch and adds its gradient, as described at [trainer.Model].
func (m *Model) Step(ctx context.Context, b *batch.Batch, scale float64, ready func(param int)) (loss float64, err error) {
	if err := m.runner.begin(ctx, m.Net, true); err != nil {
		return 0, err
	}
	defer m.runner.end()
	if loss, err = m.lossAndGradient(ctx, b, true, scale); err != nil {
		return 0, err
	}
	return loss, m.runner.backward(m.Net, m.dy, ready)
}

// StepEmpty takes part in the communication of a Step without any rows, as
// described at [trainer.Model]. No gradient changes.
func (m *Model) StepEmpty(ctx context.Context, ready func(param int)) error {
	return m.runner.stepEmpty(ctx, m.Net, ready)
}

// Evaluate adds the loss and the rows of a batch to score. Padding doesn't
// count. If it fails, score has not changed.
func (m *Model) Evaluate(ctx context.Context, b *batch.Batch, score *Score) error {
	if err := m.runner.begin(ctx, m.Net, false); err != nil {
		return err
	}
	defer m.runner.end()
	loss, err := m.lossAndGradient(ctx, b, false, 0)
	if err != nil {
		return err
	}
	score.Loss += loss * float64(b.Rows())
	score.Rows += b.Rows()
	return nil
}

// Predict appends the outputs of each row to values. It omits padding. The
// batch needs only the input column.
func (m *Model) Predict(ctx context.Context, b *batch.Batch, values []float32) ([]float32, error) {
	if err := m.runner.begin(ctx, m.Net, false); err != nil {
		return values, err
	}
	defer m.runner.end()
	y, err := m.forward(ctx, b, false)
	if err != nil {
		return values, err
	}
	return append(values, y.Data[:y.Rows*y.Cols]...), nil
}

// forward runs the network on b's input column, and returns the outputs for each row that is not padding.
func (m *Model) forward(ctx context.Context, b *batch.Batch, train bool) (Matrix, error) {
	column, err := hostColumn(b, cmp.Or(m.Input, "input"), "the input argument of Backend.Model, or the Input field of an nn.Model")
	if err != nil {
		return Matrix{}, err
	}
	y, err := m.runner.run(ctx, m.Net, b, column, train)
	if err != nil {
		return Matrix{}, err
	}
	return y, m.runner.outputShape.checkChannelGrouping(flatShape(y.Cols))
}

// lossAndGradient runs the network on b, and returns the mean loss. It stores the loss gradient, multiplied by scale,
// in m.dy.
func (m *Model) lossAndGradient(ctx context.Context, b *batch.Batch, train bool, scale float64) (float64, error) {
	if m.Loss == nil {
		return 0, errors.New("nn: the model has no loss function; pass one to Backend.Model, or set Model.Loss")
	}
	y, err := m.forward(ctx, b, train)
	if err != nil {
		return 0, err
	}
	m.y, m.dy = m.y.Resize(y.Rows, y.Cols), m.dy.Resize(y.Rows, y.Cols)
	copy(m.y.Data, y.Data) // Loss may overwrite the outputs, which the backward pass needs
	return hostloss.Call(b, b.Slab, m.dy.Data, scale, func(b *batch.Batch) (float64, error) { return m.Loss(m.y, b, m.dy) })
}
