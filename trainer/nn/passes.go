package nn

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/internal/claim"
	"github.com/shardfeed/shardfeed/trainer/internal/columns"
	"github.com/shardfeed/shardfeed/trainer/internal/modelstate"
	"github.com/shardfeed/shardfeed/trainer/nn/internal/simd"
)

// runner executes forward and backward passes through a network. It contains the logic shared by Classifier,
// Regressor and Model, which differ mainly in their loss functions.
type runner struct {
	params paramCache
	// initialParams is the parameter list at the last call to init. These are the only parameters that a DDP can
	// train.
	initialParams []*trainer.Param
	seed          uint64
	holder        claim.Holder
	netCache      netCache
	scaling       columns.Uint8Scaling
	isScaled      bool   // whether the last input was divided by 255
	x             Matrix // buffer for input that has to be converted to float32
	outputShape   shape  // shape of the last forward pass's output
	xs, dys       inputCopies
	pass          Pass
	trace         trace
	lastInference inferencePass // the most recent inference pass
}

// init validates net, and initializes its parameters from seed.
func (m *runner) init(net []Layer, seed uint64) error {
	err := checkLayers(net)
	if err != nil && !errors.Is(err, errUsedTwice) {
		return err
	}
	params := m.params.get(net)
	if err := checkValues(params); err != nil {
		return err
	}
	m.initialParams = params
	m.seed = seed
	r := rand.New(rand.NewPCG(seed, 0x6e6e)) // 0x6e6e ("nn") distinguishes this generator from others with the same seed
	for _, l := range net {
		l.Init(r)
	}
	return walk(net, warnIfUninitialized)
}

// begin acquires exclusive use of the model and its layers for one pass, and validates them. If it succeeds, the
// caller must call end.
func (m *runner) begin(ctx context.Context, net []Layer, train bool) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if err := m.holder.Begin(ctx, train); err != nil {
		return fmt.Errorf("nn: %w", err)
	}
	err := m.prepare(ctx, net, train)
	if err != nil {
		m.end()
	}
	return err
}

// end releases the model and the layers that begin acquired.
func (m *runner) end() { m.holder.End() }

// prepare acquires exclusive use of the layers in net, and validates the layers and their parameters. The caller must
// already have acquired the model.
func (m *runner) prepare(ctx context.Context, net []Layer, train bool) error {
	if m.trace.holder != &m.holder {
		// The model is new, or a copy that must not share scratch memory with the original.
		m.holder = claim.Holder{}
		m.netCache = netCache{}
		m.x = Matrix{}
		m.xs, m.dys = nil, nil
		m.trace = trace{holder: &m.holder}
	}
	if err := m.netCache.update(net); err != nil {
		return err
	}
	if err := m.holder.Claim(ctx, m.netCache.exclusive); err != nil {
		return fmt.Errorf("nn: %w", err)
	}
	params := m.params.get(net)
	err := m.netCache.check(net, params)
	if err != nil && (train || !errors.Is(err, errUsedTwice)) {
		return err
	}
	if train && m.initialParams != nil && !slices.Equal(params, m.initialParams) {
		return errors.New("nn: the model's parameter list changed after the model was initialized; " +
			"create a new trainer with trainer.New, and set trainer.Config.KeepWeights to keep the current weights")
	}
	if err := checkValues(params); err != nil {
		return err
	}
	if train {
		return checkGradients(params)
	}
	return nil
}

// hostColumn returns the named column of b, or an error if the column is missing or b is not in host memory. The
// option argument tells the user, in error messages, which model setting selects the column.
func hostColumn(b *batch.Batch, name, option string) (batch.Column, error) {
	if b.Slab == nil && b.Addr != 0 {
		return batch.Column{}, errors.New("nn: the batch is in GPU memory, but this model runs on the CPU; " +
			"use Backend.Model or gpu.Classifier, or keep the batches in host memory")
	}
	if b.Slab == nil && b.Bytes() > 0 {
		return batch.Column{}, errors.New("nn: the batch was already released; " +
			"call Retain to use a batch after its loop iteration ends")
	}
	if err := columns.Require(b, name, option); err != nil {
		return batch.Column{}, fmt.Errorf("nn: %w", err)
	}
	return b.Column(name), nil
}

// run performs a forward pass on the given column of b, and returns the outputs for each row that is not padding.
func (m *runner) run(ctx context.Context, net []Layer, b *batch.Batch, column batch.Column, train bool) (Matrix, error) {
	state := modelstate.OfModel(m.params.list)
	m.isScaled = false
	if column.Type == batch.Uint8 {
		var err error
		if m.isScaled, err = m.scaling.IsScaled(state, b, column.Name, train); err != nil {
			return Matrix{}, fmt.Errorf("nn: %w", err)
		}
	}
	x, err := m.inputMatrix(b, column)
	if err != nil {
		return Matrix{}, err
	}
	m.pass = Pass{Context: ctx, Train: train, Seed: m.seed, Epoch: b.Epoch, Samples: b.Samples}
	in := newShape(column.Shape)
	if train {
		m.pass.masks = state.Masks
		m.pass.masks.Begin(b)
	} else {
		m.lastInference = inferencePass{model: m, pass: m.pass, net: net, x: x, inShape: in}
		m.trace.inference = &m.lastInference
	}
	return m.forward(net, x, in)
}

// stepEmpty runs a forward and a backward pass with zero rows, so that layers can still communicate with other ranks.
func (m *runner) stepEmpty(ctx context.Context, net []Layer, ready func(param int)) error {
	if err := m.begin(ctx, net, true); err != nil {
		return err
	}
	defer m.end()
	m.pass = Pass{Context: ctx, Train: true, Seed: m.seed}
	y, err := m.forward(net, Matrix{}, shape{})
	if err != nil {
		return err
	}
	return m.backward(net, Matrix{Cols: y.Cols}, ready)
}

// inputMatrix returns a column of b as a float32 matrix, omitting padding rows. It scales pixels to [0, 1].
func (m *runner) inputMatrix(b *batch.Batch, column batch.Column) (Matrix, error) {
	rows, width := b.Rows(), column.Values()
	switch {
	case !columns.IsDenseNumeric(column.Field):
		return Matrix{}, fmt.Errorf("nn: invalid input column %v: must have a fixed shape and an integer, "+
			"float32 or float64 type; convert it with pipeline.Config.Transform", column.Field)
	case column.Type == batch.Float32:
		return Matrix{Rows: rows, Cols: width, Data: batch.View[float32](column)[:rows*width]}, nil
	case m.isScaled:
		m.x = m.x.Resize(rows, width)
		simd.ScalePixels(m.x.Data, column.Data)
		return m.x, nil
	}
	m.x = Matrix{Rows: rows, Cols: width, Data: batch.Append(m.x.Data[:0], column)[:rows*width]}
	return m.x, nil
}

// forward passes x, whose rows have shape inShape, through every layer of net, and returns the last layer's output.
func (m *runner) forward(net []Layer, x Matrix, inShape shape) (Matrix, error) {
	m.trace.begin(inShape)
	defer m.trace.end()
	m.pass.trace = &m.trace
	m.pass.recordShape(x, inShape)
	for i := range net {
		m.pass.Layer = i
		m.pass.allowOverwrite(x, Matrix{})
		y, err := m.xs.forward(&m.pass, net, i, x)
		if err != nil {
			return Matrix{}, err
		}
		m.pass.release(x, y)
		x = y
	}
	m.outputShape = m.pass.shapeOf(x)
	return x, m.trace.err
}

// backward backpropagates dy through net, accumulating the gradient of each trainable parameter and calling ready for
// it, in reverse order. It skips the layers before the first trainable parameter.
func (m *runner) backward(net []Layer, dy Matrix, ready func(param int)) error {
	params := m.params.list
	first := slices.IndexFunc(params, isTrainable)
	next := len(params)
	for i := len(net) - 1; i >= 0 && first >= 0; i-- {
		l := net[i]
		dy = m.dys.copyIfCustom(net, i, dy)
		l.Gradient(dy)
		if m.trace.err != nil {
			return m.trace.err
		}
		for range l.Params() {
			next--
			if isTrainable(params[next]) {
				ready(next)
			}
		}
		if next <= first {
			break
		}
		m.pass.Layer = i
		dx, err := l.Backward(&m.pass, dy)
		if err != nil {
			return err
		}
		dy = dx
	}
	return nil
}
