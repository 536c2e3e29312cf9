package nn

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/trainer"
)

// passes runs batches forward and backward through a net. It is the part of a
// model that doesn't depend on the loss.
type passes struct {
	params  []*trainer.Param
	seed    uint64
	checked bool   // whether checkLayers has accepted the net
	x       Matrix // the input, if it is converted from pixels
	output  shape  // of the last forward pass
	pass    Pass
	trace   trace
}

// parameters returns the parameters of all layers in order of use.
func (m *passes) parameters(net []Layer) []*trainer.Param {
	if m.params == nil {
		m.params = paramsOf(net)
	}
	return m.params
}

// init sets the first values of all parameters.
func (m *passes) init(net []Layer, seed uint64) error {
	err := checkLayers(net)
	if err != nil && !errors.Is(err, errUsedTwice) {
		return err
	}
	for _, p := range m.parameters(net) {
		if p.Value.Len() != p.Len() {
			return fmt.Errorf("nn: parameter %s of shape %v has memory for %d values: trainer.New allocates it", p.Name, p.Shape, p.Value.Len())
		}
	}
	m.seed = seed
	r := rand.New(rand.NewPCG(seed, 0x6e6e)) // "nn" keeps this stream apart from others with the same seed
	for _, l := range net {
		l.Init(r)
	}
	return walk(net, warnOfZeros)
}

// run returns the outputs of the net for a column of b, without padding.
func (m *passes) run(ctx context.Context, net []Layer, b *batch.Batch, input string, train bool) (Matrix, error) {
	if ctx.Err() != nil {
		return Matrix{}, context.Cause(ctx)
	}
	column := b.Column(input)
	x, err := m.input(column, b.Rows())
	if err != nil {
		return Matrix{}, err
	}
	m.pass = Pass{Context: ctx, Train: train, Seed: m.seed, Epoch: b.Epoch, Samples: b.Samples}
	return m.forward(net, x, shapeOf(column.Shape))
}

// empty makes both passes without any rows.
func (m *passes) empty(ctx context.Context, net []Layer, ready func(param int)) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	m.pass = Pass{Context: ctx, Train: true, Seed: m.seed}
	y, err := m.forward(net, Matrix{}, shape{})
	if err != nil {
		return err
	}
	return m.backward(net, Matrix{Cols: y.Cols}, ready)
}

// input returns the first rows of a column, for the first layer.
func (m *passes) input(column batch.Column, rows int) (Matrix, error) {
	width := column.Values()
	switch {
	case column.Ragged():
	case column.Type == batch.Float32:
		return Matrix{Rows: rows, Cols: width, Data: batch.View[float32](column)[:rows*width]}, nil
	case column.Type == batch.Uint8:
		m.x = m.x.Resize(rows, width)
		for i, p := range column.Data[:len(m.x.Data)] {
			m.x.Data[i] = pixelValue[p]
		}
		return m.x, nil
	}
	return Matrix{}, fmt.Errorf("nn: the column %v can't be the image or input: it must have the same number of uint8 or float32 values in each row: convert it with pipeline.Config.Transform", column.Field)
}

// pixelValue[p] is p/255.
var pixelValue = func() (s [256]float32) {
	for p := range s {
		s[p] = float32(p) / 255
	}
	return s
}()

// forward runs all layers. The rows of x have the shape in.
func (m *passes) forward(net []Layer, x Matrix, in shape) (Matrix, error) {
	if !m.checked {
		err := checkLayers(net)
		if err != nil && (m.pass.Train || !errors.Is(err, errUsedTwice)) {
			return Matrix{}, err
		}
		m.checked = err == nil
	}
	m.trace.begin(in)
	defer m.trace.end()
	m.pass.trace = &m.trace
	m.pass.note(x, in)
	for i, l := range net {
		m.pass.Layer = i
		y, err := l.Forward(&m.pass, x)
		if err != nil {
			return Matrix{}, err
		}
		x = y
	}
	m.output = m.pass.shapeOf(x)
	return x, nil
}

// backward adds the gradients of all trained parameters, and calls ready from
// the last to the first. It stops at the first trained parameter.
func (m *passes) backward(net []Layer, dy Matrix, ready func(param int)) error {
	params := m.parameters(net)
	first := slices.IndexFunc(params, trained)
	next := len(params)
	for i := len(net) - 1; i >= 0 && first >= 0; i-- {
		l := net[i]
		l.Gradient(dy)
		if m.trace.err != nil {
			return m.trace.err
		}
		for range l.Params() {
			next--
			if trained(params[next]) {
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

func trained(p *trainer.Param) bool { return p.Role == trainer.Trained }

// paramsOf returns the parameters of all layers in order of use.
func paramsOf(net []Layer) []*trainer.Param {
	var params []*trainer.Param
	for _, l := range net {
		params = append(params, l.Params()...)
	}
	return params
}
