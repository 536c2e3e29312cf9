package nn

import (
	"fmt"
	"log/slog"
	"slices"

	"github.com/shardfeed/shardfeed/trainer/internal/claim"
)

// trace records the built-in layers that run during a forward pass, and the shapes of their outputs. This allows them
// to be validated even when they are hidden inside a custom layer.
type trace struct {
	isActive bool               // whether the forward pass is running
	layers   []builtinLayer     // layers that have run so far; recorded only in training
	shapes   map[*float32]shape // row shape of each matrix, keyed by the address of its data
	err      error              // error from a Gradient method, which cannot return one
	input    shape              // the network's input shape; cleared by the first Conv2D
	holder   *claim.Holder      // holds the model's locks on its layers; nil for a custom model
	warned   bool               // whether the warning about the input layout has been logged

	inference *inferencePass // the current inference pass; nil if activations are being saved
	pool      outputPool
}

func (t *trace) begin(input shape) {
	if t.shapes == nil {
		t.shapes = map[*float32]shape{}
	}
	clear(t.shapes)
	t.layers = t.layers[:0]
	t.err = nil
	t.input = input
	t.pool.reset()
	t.isActive = true
}

func (t *trace) end() {
	t.isActive = false
	t.inference = nil
}

func (p *Pass) isTraced() bool { return p != nil && p.trace != nil && p.trace.isActive }

// enterLayer is called at the start of a built-in layer's Forward method. It checks that l is not already in use and
// that x is a valid input, and returns l's output shape.
func (p *Pass) enterLayer(l builtinLayer, x Matrix) (shape, error) {
	if p.isTraced() && p.trace.holder != nil {
		// The model has not claimed l yet if l is hidden inside a custom layer that does not implement Container.
		if err := p.trace.holder.TryClaim(l); err != nil {
			return shape{}, fmt.Errorf("nn: %w", err)
		}
	}
	if p.isTraced() && p.Train {
		if slices.Contains(p.trace.layers, l) {
			return shape{}, usedTwiceError(l.name())
		}
		p.trace.layers = append(p.trace.layers, l)
	}
	if len(x.Data) < x.Rows*x.Cols {
		return shape{}, fmt.Errorf("layer %s: the input Matrix has shape %d×%d, but contains only %d values",
			l.name(), x.Rows, x.Cols, len(x.Data))
	}
	return l.outputShape(p.shapeOf(x))
}

// warnIfWrongLayout warns once if l is the first convolution, and the network's input has the size that l expects but
// a different layout, such as channels-last. It applies when x comes from a custom layer. That layer may have
// transposed the data, so the mismatch is not an error.
func (p *Pass) warnIfWrongLayout(l *Conv2D, x Matrix) {
	if !p.isTraced() {
		return
	}
	t := p.trace
	input := t.input
	t.input = shape{}
	if t.warned || input.size != x.Cols || p.shapeOf(x).ndim != 1 {
		return
	}
	err := input.check(l.name(), imageShape(l.In, l.Height, l.Width))
	if err != nil {
		t.warned = true
		slog.Warn("nn: the input images may have the wrong layout for this model, unless a custom layer " +
			"rearranges them first: " + err.Error())
	}
}

// shapeOf returns the recorded shape of x's rows. It returns a flat shape if none was recorded, as for a custom
// layer's output, and an unknown shape if x has no rows.
func (p *Pass) shapeOf(x Matrix) shape {
	if x.Rows == 0 {
		return shape{size: x.Cols}
	}
	if p.isTraced() && len(x.Data) > 0 {
		s := p.trace.shapes[&x.Data[0]]
		if s.size == x.Cols {
			return s
		}
	}
	return flatShape(x.Cols)
}

// recordShape records that the rows of x have shape s.
func (p *Pass) recordShape(x Matrix, s shape) {
	if p.isTraced() && len(x.Data) > 0 {
		p.trace.shapes[&x.Data[0]] = s
	}
}
