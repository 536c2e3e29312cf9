package nn

import (
	"fmt"
	"log/slog"
	"slices"

	"github.com/shardfeed/shardfeed/trainer/internal/claim"
)

// trace records what the layers of this package do in a forward pass. So they
// are checked even inside a layer that doesn't name them.
type trace struct {
	active bool               // whether the forward pass is running
	layers []shaped           // those that have run
	shapes map[*float32]shape // of the matrices, by their first value
	err    error              // the first error in a Gradient, which can't return it
	input  shape              // of the net, until the first Conv2D has run
	holder *claim.Holder      // of the model; nil if the program's own model runs the pass
	warned bool               // of the layout of the input

	prediction *prediction // the running one; nil if each layer keeps its output
	outputs    outputs
}

func (t *trace) begin(input shape) {
	if t.shapes == nil {
		t.shapes = map[*float32]shape{}
	}
	clear(t.shapes)
	t.layers = t.layers[:0]
	t.err = nil
	t.input = input
	t.outputs.reset()
	t.active = true
}

func (t *trace) end() {
	t.active = false
	t.prediction = nil
}

func (p *Pass) traced() bool { return p != nil && p.trace != nil && p.trace.active }

// enter checks that l can take x, and returns the shape of its output.
func (p *Pass) enter(l shaped, x Matrix) (shape, error) {
	if p.traced() && p.trace.holder != nil {
		// The model hasn't claimed l if it is hidden in a layer that is no Container.
		if err := p.trace.holder.TryClaim(l); err != nil {
			return shape{}, fmt.Errorf("nn: %w", err)
		}
	}
	if p.traced() && p.Train {
		if slices.Contains(p.trace.layers, l) {
			return shape{}, usedTwice(l.name())
		}
		p.trace.layers = append(p.trace.layers, l)
	}
	if len(x.Data) < x.Rows*x.Cols {
		return shape{}, fmt.Errorf("layer %s: the input Matrix has shape %d×%d, but contains only %d values",
			l.name(), x.Rows, x.Cols, len(x.Data))
	}
	return l.output(p.shapeOf(x))
}

// warnOfLayout warns once if the first convolution can't take the input of the
// net, but gets as many values from a layer of another package. That layer may
// have moved the channels, so it is no error.
func (p *Pass) warnOfLayout(l *Conv2D, x Matrix) {
	if !p.traced() {
		return
	}
	t := p.trace
	input := t.input
	t.input = shape{}
	if t.warned || input.values != x.Cols || p.shapeOf(x).n != 1 {
		return
	}
	err := input.check(l.name(), planar(l.In, l.Height, l.Width))
	if err != nil {
		t.warned = true
		slog.Warn("nn: the input images may have the wrong layout for this model, unless a custom layer " +
			"rearranges them first: " + err.Error())
	}
}

// shapeOf returns the shape of the rows of x. Rows that a layer from another
// package has made are flat. A matrix without rows fits every layer.
func (p *Pass) shapeOf(x Matrix) shape {
	if x.Rows == 0 {
		return shape{values: x.Cols}
	}
	if p.traced() && len(x.Data) > 0 {
		s := p.trace.shapes[&x.Data[0]]
		if s.values == x.Cols {
			return s
		}
	}
	return flat(x.Cols)
}

// note records that the rows of x have the shape s.
func (p *Pass) note(x Matrix, s shape) {
	if p.traced() && len(x.Data) > 0 {
		p.trace.shapes[&x.Data[0]] = s
	}
}
