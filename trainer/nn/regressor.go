package nn

import (
	"cmp"
	"context"
	"fmt"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/internal/columns"
)

// Regressor is a neural network that is trained with the mean squared error, as
// PyTorch's nn.MSELoss: the loss of a row is the mean over its outputs. It is a
// trainer.Model, and works like a [Classifier], also for concurrent calls and
// changes of Net.
type Regressor struct {
	// Net has one output for each value in a row of Target.
	Net []Layer
	// Input is the column with the input: integers, float32 or float64. uint8 is
	// divided by 255, but booleans are 0 and 1. "" means input.
	Input string
	// Target is the column with the expected outputs: integers, float32 or float64.
	// They are not scaled, unless Target is the column Input. A null without a
	// fill value is an error. "" means target.
	Target string

	runner  runner
	targets []float64
	dy      Matrix // gradient with respect to the outputs
}

// Params returns the parameters of all layers in order of use.
func (r *Regressor) Params() []*trainer.Param { return r.runner.params.get(r.Net) }

// Init initializes all parameters, as [Classifier.Init] does.
func (r *Regressor) Init(seed uint64) error { return r.runner.init(r.Net, seed) }

// Step returns the mean squared error of the batch and adds its gradient, as
// described at [trainer.Model].
func (r *Regressor) Step(ctx context.Context, b *batch.Batch, scale float64, ready func(param int)) (loss float64, err error) {
	if err := r.runner.begin(ctx, r.Net, true); err != nil {
		return 0, err
	}
	defer r.runner.end()
	total, err := r.lossAndGradient(ctx, b, true, scale)
	if err != nil {
		return 0, err
	}
	return total / float64(max(b.Rows(), 1)), r.runner.backward(r.Net, r.dy, ready)
}

// StepEmpty takes part in the communication of a Step without any rows, as
// described at [trainer.Model]. No gradient changes.
func (r *Regressor) StepEmpty(ctx context.Context, ready func(param int)) error {
	return r.runner.stepEmpty(ctx, r.Net, ready)
}

// Evaluate adds the loss and the rows of a batch to score. Padding doesn't
// count. If it fails, score has not changed.
func (r *Regressor) Evaluate(ctx context.Context, b *batch.Batch, score *Score) error {
	if err := r.runner.begin(ctx, r.Net, false); err != nil {
		return err
	}
	defer r.runner.end()
	total, err := r.lossAndGradient(ctx, b, false, 0)
	if err != nil {
		return err
	}
	score.Loss += total
	score.Rows += b.Rows()
	return nil
}

// Predict appends the outputs of each row to values. It leaves out padding. The
// batch needs no targets.
func (r *Regressor) Predict(ctx context.Context, b *batch.Batch, values []float32) ([]float32, error) {
	if err := r.runner.begin(ctx, r.Net, false); err != nil {
		return values, err
	}
	defer r.runner.end()
	y, err := r.forward(ctx, b, false)
	if err != nil {
		return values, err
	}
	return append(values, y.Data[:y.Rows*y.Cols]...), nil
}

func (r *Regressor) inputName() string { return cmp.Or(r.Input, "input") }

// forward runs the network on b's input column, and returns the outputs for each row that is not padding.
func (r *Regressor) forward(ctx context.Context, b *batch.Batch, train bool) (Matrix, error) {
	column, err := hostColumn(b, r.inputName(), "Regressor.Input")
	if err != nil {
		return Matrix{}, err
	}
	return r.runner.run(ctx, r.Net, b, column, train)
}

// lossAndGradient runs the network on b, and returns the sum of the per-row losses. It stores the gradient of the
// mean loss, multiplied by scale, in r.dy.
func (r *Regressor) lossAndGradient(ctx context.Context, b *batch.Batch, train bool, scale float64) (total float64, err error) {
	column, err := hostColumn(b, cmp.Or(r.Target, "target"), "Regressor.Target")
	if err != nil {
		return 0, err
	}
	if column.Values() == 0 || !columns.IsDenseNumeric(column.Field) {
		return 0, fmt.Errorf("nn: invalid target column %v: must have a fixed, non-empty shape and an integer, "+
			"float32 or float64 type", column.Field)
	}
	r.targets = batch.Append(r.targets[:0], column)
	if err := columns.RejectNulls(b, column.Name, r.targets, column.Values()); err != nil {
		return 0, fmt.Errorf("nn: %w", err)
	}
	y, err := r.forward(ctx, b, train)
	if err != nil {
		return 0, err
	}
	got, want := r.runner.outputShape, newShape(column.Shape)
	if got.isKnown() && (got.size != want.size || !got.isCompatible(want)) {
		return 0, fmt.Errorf("nn: the model's output shape %v does not match the shape of target column %v", got, column.Field)
	}
	if err := got.checkChannelGrouping(want); err != nil {
		return 0, err
	}
	r.dy = r.dy.Resize(y.Rows, y.Cols)
	pixels := column.Name == r.inputName() && r.runner.isScaled
	for i := range r.dy.Data {
		target := r.targets[i]
		if pixels {
			target /= 255
		}
		diff := float64(y.Data[i]) - target
		total += diff * diff
		r.dy.Data[i] = float32(2 * diff * scale / float64(len(r.dy.Data)))
	}
	return total / float64(want.size), nil
}
