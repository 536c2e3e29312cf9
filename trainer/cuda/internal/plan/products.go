package plan

import (
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/cuda/internal/cudnn"
	"github.com/shardfeed/shardfeed/trainer/cuda/internal/kernels"
	"github.com/shardfeed/shardfeed/trainer/nn"
)

// matrix is an operand of a matrix product.
type matrix struct {
	at            any // a place in the arena, or an address
	rows, columns int
	pitch         int // the number of values from one row to the next
	typ           Type
	isTransposed  bool // whether the product uses the transpose of the stored matrix
}

// matrixOf returns the first columns of the pixels of t.
func matrixOf(t *Tensor, columns int) matrix {
	return matrix{at: t, rows: t.pixels(), columns: columns, pitch: t.Pitch(), typ: t.Type}
}

// denseMatrix returns a matrix without padding.
func denseMatrix(at any, rows, columns int, t Type) matrix {
	return matrix{at: at, rows: rows, columns: columns, pitch: columns, typ: t}
}

func (m matrix) transposed() matrix {
	m.rows, m.columns, m.isTransposed = m.columns, m.rows, !m.isTransposed
	return m
}

// multiply appends result = a·b, or adds that product to result.
func (c *compiler) multiply(result, a, b matrix, accumulate bool) {
	if c.Rows == 0 {
		return
	}
	c.emit(kernels.Product{
		M: result.rows, N: result.columns, K: a.columns, PitchA: a.pitch, PitchB: b.pitch, PitchC: result.pitch,
		TransposeA: a.isTransposed, TransposeB: b.isTransposed, Accumulate: accumulate,
		BFloat16Inputs: a.typ == BFloat16, BFloat16Result: result.typ == BFloat16,
	}, result.at, a.at, b.at)
}

// multiplyInto sets the activation y to a·b, and its remaining channels to 0.
func (c *compiler) multiplyInto(y *Tensor, a, b matrix) {
	if b.columns < y.Pitch() {
		c.launch(kernels.Flat("clear", y.Words()), y, y.Words())
	}
	c.multiply(matrixOf(y, b.columns), a, b, false)
}

// weightAndBias returns the parameters of a Linear or Conv2D. bias may be nil.
func weightAndBias(l nn.Layer) (weight, bias *trainer.Param) {
	params := l.Params()
	if len(params) == 1 {
		return params[0], nil
	}
	return params[0], params[1]
}

// filter returns weight in the layout and type of the activations x and y. It has a row for each channel of y,
// including the padding.
func (c *compiler) filter(weight *trainer.Param, x, y *Tensor, taps int) *Tensor {
	w := c.newTensor(y.Pitch(), taps, x.Channels, c.Type)
	if c.Rows > 0 {
		c.launch(kernels.Flat(c.typed("to_filter"), w.Words()), w, weight.Value.Addr(), y.Channels, x.Channels, taps, w.Groups(), w.Words())
	}
	return w
}

func (c *compiler) linear(l *nn.Linear, x *value) fusion {
	c.layer = l.Name
	weight, bias := weightAndBias(l)
	x = c.withChannels(x, l.In)
	y := c.newValue(1, l.Out, x.needsGradient || c.isTrainable(weight))
	w := denseMatrix(weight.Value.Addr(), l.Out, l.In, Float32)
	if c.Type != Float32 {
		w = matrixOf(c.filter(weight, x.Tensor, y.Tensor, 1), x.Pitch())
	}
	c.multiplyInto(y.Tensor, matrixOf(x.Tensor, w.columns), w.transposed())
	c.onBackward(y, func() {
		dy := c.gradient(y)
		if c.isTrainable(weight) {
			c.multiply(denseMatrix(weight.Grad.Addr(), l.Out, l.In, Float32), matrixOf(dy, l.Out).transposed(), matrixOf(x.Tensor, l.In), true)
			c.complete(weight)
		}
		if x.needsGradient {
			dx := c.like(x.Tensor)
			c.multiplyInto(dx, matrixOf(dy, w.rows), w)
			x.addTerm(dx)
		}
	})
	return fusion{x: y, layer: l.Name, bias: bias}
}

func (c *compiler) convolution(l *nn.Conv2D, x *value) fusion {
	c.layer = l.Name
	weight, bias := weightAndBias(l)
	x = c.withChannels(x, l.In)
	window := kernels.Window{Height: l.Height, Width: l.Width, Size: l.Kernel, Stride: max(l.Stride, 1), Padding: l.Padding}
	window.OutHeight, window.OutWidth = l.Size()
	y := c.newValue(window.OutHeight*window.OutWidth, l.Out, x.needsGradient || c.isTrainable(weight))
	w := c.filter(weight, x.Tensor, y.Tensor, l.Kernel*l.Kernel)
	c.convolve(cudnn.Forward, window, x.Tensor, w, y.Tensor)
	c.onBackward(y, func() {
		dy := c.gradient(y)
		if c.isTrainable(weight) && c.Rows > 0 {
			dw := c.like(w)
			c.convolve(cudnn.BackwardFilter, window, x.Tensor, dw, dy)
			add := kernels.Flat(kernels.Typed("add_filter", dw.Type == BFloat16), weight.Len())
			c.launch(add, weight.Grad.Addr(), dw, l.In, dw.Area, x.Pitch(), weight.Len())
		}
		c.complete(weight)
		if x.needsGradient {
			dx := c.like(x.Tensor)
			c.convolve(cudnn.BackwardData, window, dx, w, dy)
			x.addTerm(dx)
		}
	})
	return fusion{x: y, layer: l.Name, bias: bias}
}

// convolve appends one direction of a convolution, which computes one of x, w and y from the other two. It may
// change the type of a computed w to Float32.
func (c *compiler) convolve(d cudnn.Direction, window kernels.Window, x, w, y *Tensor) {
	if c.Rows == 0 || c.err != nil {
		return
	}
	conv, err := c.Convolve(cudnn.Shape{
		Rows: c.Rows, Height: window.Height, Width: window.Width, In: x.Pitch(), Out: y.Pitch(),
		Kernel: window.Size, Stride: window.Stride, Padding: window.Padding,
	}, d)
	c.fail(err)
	if conv == nil {
		c.convolvePlainly(d, window, x, w, y)
		return
	}
	c.emit(conv, x, w, y, c.newVector(conv.Workspace, Byte))
}

// maxPatchValues limits the patches of a plain convolution to 64 MiB of float32. The limit is exceeded only if a single
// image needs more.
const maxPatchValues = 16 << 20

// convolvePlainly is like convolve, but computes matrix products with the patches under the window (im2col), for a
// few images at a time. All sums are float32.
func (c *compiler) convolvePlainly(d cudnn.Direction, window kernels.Window, x, w, y *Tensor) {
	patchSize := w.Area * x.Pitch()
	patchType := c.Type
	switch d {
	case cudnn.BackwardData:
		patchType = Float32
	case cudnn.BackwardFilter:
		w.Type, w.Channels = Float32, x.Pitch()
	}
	filter := denseMatrix(w, w.Rows, patchSize, w.Type)
	step := max(1, maxPatchValues/(y.Area*patchSize))
	for first := 0; first < c.Rows; first += step {
		images := min(step, c.Rows-first)
		patches := matrixOf(c.newTensor(images, y.Area, patchSize, patchType), patchSize)
		outputs := denseMatrix(y.row(first), patches.rows, y.Pitch(), c.Type)
		if d == cudnn.BackwardData {
			c.multiply(patches, outputs, filter, false)
			n := images * x.Area * x.Groups()
			c.launch(kernels.Flat(c.typed("fold"), n), x.row(first), patches.at, window, x.Groups(), n)
			continue
		}
		n := patches.rows * w.Area * x.Groups()
		c.launch(kernels.Flat(c.typed("unfold"), n), patches.at, x.row(first), window, x.Groups(), n)
		if d == cudnn.Forward {
			c.multiply(outputs, patches, filter.transposed(), false)
		} else {
			c.multiply(filter, outputs.transposed(), patches, first > 0)
		}
	}
}
