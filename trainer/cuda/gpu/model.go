package gpu

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime/debug"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/internal/hostloss"
	"github.com/shardfeed/shardfeed/trainer/nn"
)

// Model is nn.Model on a GPU. Its layers run as those of a [Classifier] do, but its
// loss function runs on the host. So each step waits for the forward pass, and copies
// the outputs and the whole batch to the host. Create one with [NewModel].
type Model struct {
	body  Classifier // runs the layers; its cross-entropy is not used
	input string
	loss  nn.Loss
}

// NewModel returns a model on e. The other arguments are the fields of an nn.Model.
func NewModel(e *Engine, net []nn.Layer, input string, loss nn.Loss) *Model {
	return &Model{body: Classifier{Net: net, Engine: e}, input: cmp.Or(input, "input"), loss: loss}
}

// SetPrecision sets the number format of the computation; see [Classifier].
func (m *Model) SetPrecision(name string) { m.body.Precision = name }

// Params returns the parameters of all layers, in order.
func (m *Model) Params() []*trainer.Param { return m.body.Params() }

// Init initializes all parameters to the same values as nn.Model does.
func (m *Model) Init(seed uint64) error { return m.body.Init(seed) }

// Step returns the loss of the batch and adds its gradient; see trainer.Model.
func (m *Model) Step(ctx context.Context, b *batch.Batch, scale float64, ready func(param int)) (loss float64, err error) {
	return m.computeLoss(ctx, request{batch: b, train: true, ready: ready, scale: scale})
}

// StepEmpty takes part in a training step for which this rank has no rows; see trainer.Model.
func (m *Model) StepEmpty(ctx context.Context, ready func(param int)) error {
	return m.body.StepEmpty(ctx, ready)
}

// Evaluate adds the batch to score, as nn.Model does.
func (m *Model) Evaluate(ctx context.Context, b *batch.Batch, score *nn.Score) error {
	loss, err := m.computeLoss(ctx, request{batch: b})
	if err != nil {
		return err
	}
	score.Loss += loss * float64(b.Rows())
	score.Rows += b.Rows()
	return nil
}

// Predict appends the outputs of each row to values, as nn.Model does.
func (m *Model) Predict(ctx context.Context, b *batch.Batch, values []float32) ([]float32, error) {
	input, err := m.findInput(b)
	if err != nil {
		return values, err
	}
	return m.body.appendOutputs(ctx, b, input, values)
}

func (m *Model) findInput(b *batch.Batch) (column, error) {
	return findInput(b, m.input, "the input argument of Backend.Model or gpu.NewModel")
}

// computeLoss runs r with the model's loss function, and returns the mean loss.
func (m *Model) computeLoss(ctx context.Context, r request) (loss float64, err error) {
	if m.loss == nil {
		return 0, errors.New("gpu: the model has no loss function; pass one to Backend.Model or gpu.NewModel")
	}
	if r.input, err = m.findInput(r.batch); err != nil {
		return 0, err
	}
	r.loss = func(y nn.Matrix, slab []byte, gradient []float32) (err error) {
		defer func() {
			if p := recover(); p != nil { // gpupanic.Catch would blame the GPU, but the loss function runs on the host
				err = fmt.Errorf("loss function: panic: %v\n\n%s", p, debug.Stack())
			}
		}()
		dy := nn.Matrix{Rows: y.Rows, Cols: y.Cols, Data: gradient}
		loss, err = hostloss.Call(r.batch, slab, gradient, r.scale, func(b *batch.Batch) (float64, error) { return m.loss(y, b, dy) })
		return err
	}
	err = m.body.run(ctx, r, func(*pass) error { return nil })
	return loss, err
}
