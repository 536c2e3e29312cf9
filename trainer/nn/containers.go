package nn

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/nn/internal/simd"
)

// Sequential runs layers one after the other, as PyTorch's nn.Sequential.
// Without layers it returns its input. It doesn't change the names of
// parameters.
type Sequential struct {
	Net []Layer

	params   paramCache
	pass     *Pass  // the Pass given to the last Forward call
	layerIDs []int  // the Pass.Layer value assigned to each layer in Net
	current  int    // index of the layer that the backward pass has reached; starts at len(Net)
	dy       Matrix // gradient with respect to the output of Net[current]
	err      error  // error from the backward pass, which Gradient cannot return
	gradient gradientCall
	xs, dys  inputCopies
	y        Matrix // holds the output during inference if a pooled buffer cannot be returned
}

// Layers returns Net.
func (l *Sequential) Layers() []Layer { return l.Net }

// Params returns the parameters of all layers in order of use.
func (l *Sequential) Params() []*trainer.Param { return l.params.get(l.Net) }

// Init calls Init of all layers.
func (l *Sequential) Init(r *rand.Rand) {
	for _, inner := range l.Net {
		inner.Init(r)
	}
}

// Forward returns the output of the last layer.
func (l *Sequential) Forward(p *Pass, x Matrix) (Matrix, error) {
	outer := p.Layer
	defer func() { p.Layer = outer }()
	l.pass = p
	l.gradient.reset(p)
	l.layerIDs = l.layerIDs[:0]
	input := x
	for i := range l.Net {
		p.numNested++
		p.Layer = -p.numNested
		l.layerIDs = append(l.layerIDs, p.Layer)
		p.allowOverwrite(x, input)
		y, err := l.xs.forward(p, l.Net, i, x)
		if err != nil {
			return Matrix{}, err
		}
		p.release(x, input, y)
		x = y
	}
	if !p.isInference() || p.isPooling() || sameMemory(x, input) {
		return x, nil
	}
	y := p.allocOutput(&l.y, x.Rows, p.shapeOf(x))
	copy(y.Data, x.Data)
	p.release(x)
	return y, nil
}

// Gradient runs the backward pass down to the first layer with trainable parameters. If that fails, Backward and the
// model's Step return the error.
func (l *Sequential) Gradient(dy Matrix) {
	l.gradient.record(dy)
	l.current = len(l.Net)
	l.dy = dy
	l.err = nil
	first := slices.IndexFunc(l.Net, func(inner Layer) bool { return slices.ContainsFunc(inner.Params(), isTrainable) })
	if first < 0 {
		return
	}
	l.err = l.backpropagateTo(l.pass, first)
	if l.err != nil && l.pass.trace != nil && l.pass.trace.err == nil {
		l.pass.trace.err = l.err
	}
}

// Backward runs the rest of the backward pass. It returns an error unless Gradient was called first, with the same
// dy.
func (l *Sequential) Backward(p *Pass, dy Matrix) (Matrix, error) {
	if err := l.gradient.check("Sequential or Residual", dy); err != nil {
		return Matrix{}, err
	}
	if l.err == nil {
		l.err = l.backpropagateTo(p, 0)
	}
	if l.err != nil {
		return Matrix{}, l.err
	}
	return l.inputGradient(p)
}

// backpropagateTo continues the backward pass until it has called Gradient on l.Net[target].
func (l *Sequential) backpropagateTo(p *Pass, target int) error {
	for l.current > target {
		dy, err := l.inputGradient(p)
		if err != nil {
			return err
		}
		l.current--
		l.dy = l.dys.copyIfCustom(l.Net, l.current, dy)
		l.Net[l.current].Gradient(l.dy)
	}
	return nil
}

// inputGradient calls Backward on l.Net[l.current], and returns the gradient with respect to that layer's input. If
// the backward pass has not reached any layer yet, it returns l.dy.
func (l *Sequential) inputGradient(p *Pass) (Matrix, error) {
	if l.current == len(l.Net) {
		return l.dy, nil
	}
	outer := p.Layer
	p.Layer = l.layerIDs[l.current]
	dx, err := l.Net[l.current].Backward(p, l.dy)
	p.Layer = outer
	return dx, err
}

// Residual computes y = Main(x) + Shortcut(x). In a ResNet, a ReLU follows it.
type Residual struct {
	Main     []Layer
	Shortcut []Layer // nil means the identity

	params         paramCache
	main, shortcut Sequential
	y, dx          Matrix
}

// Layers returns the layers of Main, then those of Shortcut.
func (l *Residual) Layers() []Layer { return slices.Concat(l.Main, l.Shortcut) }

// Params returns the parameters of Main, then those of Shortcut.
func (l *Residual) Params() []*trainer.Param { return l.params.get(l.Main, l.Shortcut) }

// Init calls Init of all layers.
func (l *Residual) Init(r *rand.Rand) {
	for _, inner := range l.Layers() {
		inner.Init(r)
	}
}

func (l *Residual) outputShape(in shape) (shape, error) {
	main, err := netOutputShape(l.Main, in)
	if err != nil {
		return shape{}, err
	}
	shortcut, err := netOutputShape(l.Shortcut, in)
	if err != nil {
		return shape{}, err
	}
	return l.sumShape(main, shortcut)
}

// sumShape returns the shape that results from adding the outputs of the main and shortcut paths, or an error if
// their shapes are incompatible.
func (l *Residual) sumShape(main, shortcut shape) (shape, error) {
	bothKnown := main.isKnown() && shortcut.isKnown()
	if bothKnown && (main.size != shortcut.size || !main.isCompatible(shortcut)) {
		name := "Residual"
		if len(l.Main) > 0 {
			name += " that starts with " + layerName(l.Main[0])
		}
		return shape{}, fmt.Errorf("layer %s: the output shapes of Main (%v) and Shortcut (%v) do not match; "+
			"set Shortcut to layers that produce the same shape as Main", name, main, shortcut)
	}
	if shortcut.ndim > main.ndim {
		return shortcut, nil
	}
	main.groupedBy = cmp.Or(main.groupedBy, shortcut.groupedBy)
	return main, nil
}

// Forward returns the sum of both paths. It returns an error if their shapes
// differ.
func (l *Residual) Forward(p *Pass, x Matrix) (Matrix, error) {
	l.main.Net, l.shortcut.Net = l.Main, l.Shortcut
	main, err := l.main.Forward(p, x)
	if err != nil {
		return Matrix{}, err
	}
	shortcut, err := l.shortcut.Forward(p, x)
	if err != nil {
		return Matrix{}, err
	}
	out, err := l.sumShape(p.shapeOf(main), p.shapeOf(shortcut))
	if err != nil {
		return Matrix{}, err
	}
	p.allowOverwrite(main, x)
	y := p.allocElementwiseOutput(&l.y, main, out)
	simd.AddVectors(y.Data, main.Data, shortcut.Data)
	p.release(main, x, y)
	p.release(shortcut, x)
	return y, nil
}

// Gradient adds the gradients of both paths.
func (l *Residual) Gradient(dy Matrix) {
	l.main.Gradient(dy)
	l.shortcut.Gradient(dy)
}

// Backward returns the sum of the input gradients of both paths.
func (l *Residual) Backward(p *Pass, dy Matrix) (Matrix, error) {
	main, err := l.main.Backward(p, dy)
	if err != nil {
		return Matrix{}, err
	}
	shortcut, err := l.shortcut.Backward(p, dy)
	if err != nil {
		return Matrix{}, err
	}
	l.dx = l.dx.Resize(main.Rows, main.Cols)
	simd.AddVectors(l.dx.Data, main.Data, shortcut.Data)
	return l.dx, nil
}
