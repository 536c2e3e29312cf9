package gpu

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime/debug"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pinned/cuda"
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

// Params returns the parameters of all layers, in order.
func (m *Model) Params() []*trainer.Param { return m.body.Params() }

// Init initializes all parameters to the same values as nn.Model does.
func (m *Model) Init(seed uint64) error { return m.body.Init(seed) }

// Step returns the loss of the batch and adds its gradient; see trainer.Model.
func (m *Model) Step(ctx context.Context, b *batch.Batch, scale float64, ready func(param int)) (loss float64, err error) {
	if err := m.body.beginPass(ctx, b, true); err != nil {
		return 0, err
	}
	defer m.body.holder.End()
	loss, hostDy, err := m.lossAndGradient(b, scale)
	if err != nil {
		return 0, err
	}
	n := m.body.net
	dy := n.allocMatrix(&n.dy, hostDy.Rows, hostDy.Cols)
	n.schedule(func(t *cuda.Thread) error { return t.CopyIn(t.Compute(), dy.addr, bytesOf(hostDy.Data)) })
	return loss, n.backward(dy, ready)
}

// StepEmpty takes part in a training step for which this rank has no rows; see trainer.Model.
func (m *Model) StepEmpty(ctx context.Context, ready func(param int)) error {
	return m.body.StepEmpty(ctx, ready)
}

// Evaluate adds the batch to score, as nn.Model does.
func (m *Model) Evaluate(ctx context.Context, b *batch.Batch, score *nn.Score) error {
	if err := m.body.beginPass(ctx, b, false); err != nil {
		return err
	}
	defer m.body.holder.End()
	loss, _, err := m.lossAndGradient(b, 0)
	if err != nil {
		return err
	}
	score.Loss += loss * float64(b.Rows())
	score.Rows += b.Rows()
	return nil
}

// Predict appends the outputs of each row to values, as nn.Model does.
func (m *Model) Predict(ctx context.Context, b *batch.Batch, values []float32) ([]float32, error) {
	if err := m.body.beginPass(ctx, b, false); err != nil {
		return values, err
	}
	defer m.body.holder.End()
	y, err := m.scheduleForward(b)
	if err != nil {
		return values, err
	}
	if n := m.body.net; !n.flushAndWait() {
		return values, n.err
	}
	return append(values, y.Data...), nil
}

// scheduleForward schedules the forward pass for b and a copy of its outputs to the host. The returned matrix is
// valid only after network.flushAndWait has succeeded.
func (m *Model) scheduleForward(b *batch.Batch) (nn.Matrix, error) {
	if b.Addr == 0 && b.Bytes() > 0 {
		return nn.Matrix{}, errHostBatch
	}
	input, err := findColumn(b, m.input, "the input argument of Backend.Model or gpu.NewModel")
	if err != nil {
		return nn.Matrix{}, err
	}
	n := m.body.net
	y := n.forward(n.inputMatrix(b, input), input.Shape)
	host := n.hostBuffer(&n.hostResult, 4*y.len())
	n.schedule(func(t *cuda.Thread) error { return t.CopyOut(t.Compute(), host, y.addr) })
	return nn.Matrix{Rows: y.rows, Cols: y.cols, Data: view[float32](host)}, nil
}

// lossAndGradient runs the forward pass and the loss function on b. It returns the mean loss, and the gradient of the
// loss with respect to the outputs, multiplied by scale.
func (m *Model) lossAndGradient(b *batch.Batch, scale float64) (loss float64, dy nn.Matrix, err error) {
	if m.loss == nil {
		return 0, dy, errors.New("gpu: the model has no loss function; pass one to Backend.Model or gpu.NewModel")
	}
	y, err := m.scheduleForward(b)
	if err != nil {
		return 0, dy, err
	}
	n := m.body.net
	dy = nn.Matrix{Rows: y.Rows, Cols: y.Cols, Data: view[float32](n.hostBuffer(&n.hostDy, 4*len(y.Data)))}
	slab := n.hostBuffer(&n.hostSlab, b.Bytes())
	n.schedule(func(t *cuda.Thread) error { return t.CopyOut(t.Compute(), slab, b.Addr) })
	if !n.flushAndWait() { // this also waits for the previous step's copy from dy
		return 0, dy, n.err
	}
	defer func() {
		if p := recover(); p != nil { // gpupanic.Catch would blame the GPU, but the loss function runs on the host
			err = fmt.Errorf("loss function: panic: %v\n\n%s", p, debug.Stack())
		}
	}()
	loss, err = hostloss.Call(b, slab, dy.Data, scale, func(b *batch.Batch) (float64, error) { return m.loss(y, b, dy) })
	return loss, dy, err
}
