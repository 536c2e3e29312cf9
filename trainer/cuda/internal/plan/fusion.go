package plan

import (
	"cmp"
	"errors"

	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/cuda/internal/kernels"
	"github.com/shardfeed/shardfeed/trainer/nn"
)

// fusion is the output of layers that have not been computed yet, so that they can share a kernel with the next ones.
// It stands for relu(pool(norm(x) + bias) + other), in which each step is optional.
type fusion struct {
	x     *value
	layer string         // the name of the layer that has computed x or its statistics
	norm  *normalization // excludes bias
	bias  *trainer.Param
	pool  *nn.MaxPool2D
	other *value
	relu  bool
}

// The indices of the parameters in nn.BatchNorm.Params.
const (
	normWeight = iota
	normBias
	normMean
	normVariance
	normBatches
)

// The numbers of rows in the kernels' tables; see types.cuh.
const (
	normRows  = 4
	slopeRows = 2
)

// normalization is a BatchNorm whose statistics are known.
type normalization struct {
	*nn.BatchNorm
	table *Tensor
	area  int // the values of a channel in one row
	count int // the values of a channel in this rank's batch; 0 if the layer uses its running statistics
}

func (c *compiler) isSynchronized(l *nn.BatchNorm) bool {
	return c.Train && !l.Frozen && hasOtherRanks(l)
}

func hasOtherRanks(l *nn.BatchNorm) bool { return l.Group != nil && l.Group.Size() > 1 }

// batchNorm appends the operations that compute the statistics of x.
func (c *compiler) batchNorm(l *nn.BatchNorm, x *value) fusion {
	c.layer = l.Name
	x = c.withChannels(x, l.Channels)
	n := &normalization{BatchNorm: l, area: x.Area, table: c.newTensor(normRows, 1, x.Pitch(), Float32)}
	if c.Train && !l.Frozen {
		n.count = x.pixels()
	}
	moments := kernels.Tiles(c.typed("moments"), n.count, x.Groups())
	partial := c.newTensor(moments.Grid.Y, 2, x.Pitch(), Wide)
	c.launch(moments, partial, x.Tensor, n.count, x.Groups())
	var totals *Tensor
	if c.isSynchronized(l) {
		totals = c.exchange(n, partial)
	} else if n.count == 1 {
		c.fail(ErrOneValue)
	}
	addr := func(i int) uintptr { return l.Params()[i].Value.Addr() }
	c.launch(kernels.Finish("finish_norm", x.Pitch()), n.table, addr(normMean), addr(normVariance), addr(normBatches),
		addr(normWeight), addr(normBias), partial, totals, float64(n.count), partial.Rows, l.Channels, x.Pitch())
	return fusion{x: x, layer: l.Name, norm: n}
}

// ErrOneValue reports that a BatchNorm cannot estimate a variance.
var ErrOneValue = errors.New("expected more than 1 value per channel when training, " +
	"but the batch has only one sample; increase the batch size, " +
	"or drop incomplete batches (enable DropLast and set Tail to sampler.Drop)")

// exchange returns the totals of the partial sums of all ranks.
func (c *compiler) exchange(n *normalization, partial *Tensor) *Tensor {
	pitch := partial.Channels
	totals := c.newVector(2*pitch+1, Wide)
	c.launch(kernels.Finish("finish_totals", pitch), totals, partial, float64(n.count), partial.Rows, pitch)
	c.segment.Exchange = &Exchange{n.BatchNorm, n.area, totals}
	c.endSegment()
	return totals
}

// maxPool adds l to f. Neither a bias nor ReLU changes which value is the highest, so they can follow the pooling.
func (c *compiler) maxPool(l *nn.MaxPool2D, f fusion) fusion {
	if f.pool != nil || f.other != nil {
		f = fusion{x: c.evaluate(f)}
	}
	channels := f.x.columns() / (l.Height * l.Width)
	if f.x.Channels != channels {
		f = fusion{x: c.evaluate(f)}
	}
	f.x, f.pool = c.withChannels(f.x, channels), l
	return f
}

func (c *compiler) residual(l *nn.Residual, x *value) fusion {
	f := c.compileLayers(l.Main, fusion{x: x}, true)
	// A rank without rows doesn't know the shape of the input, so it may not have fused a pooling. Evaluating that here
	// keeps the order of the backward passes, and so of their exchanges, the same on all ranks.
	if f.relu || f.other != nil || f.pool != nil {
		f = fusion{x: c.evaluate(f)}
	}
	shortcut := c.evaluate(c.compileLayers(l.Shortcut, fusion{x: x}, true))
	f.other = c.withChannels(shortcut, f.x.Channels)
	return f
}

// fused holds the tensors that the backward pass of a fusion needs.
type fused struct {
	fusion
	y          *value
	pooled     *Tensor // the highest values of x, or x itself without pooling
	taps, mask *Tensor
}

// evaluate appends the operations that compute f.
func (c *compiler) evaluate(f fusion) *value {
	hasActivation := f.norm != nil || f.bias != nil || f.other != nil || f.relu
	if !hasActivation && f.pool == nil {
		return f.x
	}
	c.layer = f.layer
	x := c.withChannels(f.x, f.x.Channels)
	weight, bias := f.params()
	needsGradient := x.needsGradient || c.isTrainable(weight) || c.isTrainable(bias) || f.other != nil && f.other.needsGradient
	s := fused{fusion: f, pooled: x.Tensor}
	if f.pool != nil {
		w := poolWindow(f.pool)
		s.pooled = c.newTensor(c.Rows, w.OutHeight*w.OutWidth, x.Channels, c.Type)
		if x.needsGradient {
			s.taps = c.newTensor(c.Rows, 1, s.pooled.Area*x.Pitch(), Type(w.TapBytes()))
		}
		c.launch(kernels.Tiles(c.typed("max_pool"), s.pooled.pixels(), x.Groups()),
			s.pooled, s.taps, x.Tensor, f.table(), w.TapBytes(), w, s.pooled.pixels(), x.Groups())
	}
	s.y = &value{Tensor: s.pooled, needsGradient: needsGradient}
	if hasActivation {
		s.y.Tensor = c.like(s.pooled)
		if f.relu && needsGradient {
			s.mask = c.newVector(s.y.Words(), Byte)
		}
		var other *Tensor
		if f.other != nil {
			other = f.other.Tensor
		}
		var biasAddr uintptr
		if f.bias != nil {
			biasAddr = f.bias.Value.Addr()
		}
		c.activate(s.y.Tensor, s.mask, s.pooled, other, f.table(), biasAddr, f.relu)
	}
	c.onBackward(s.y, func() { c.evaluateBackward(s) })
	return s.y
}

func (c *compiler) activate(y, mask, x, other, table *Tensor, bias uintptr, relu bool) {
	c.launch(kernels.Tiles(c.typed("activate"), y.pixels(), y.Groups()), y, mask, x, other, table, bias, relu, y.Channels, y.pixels(), y.Groups())
}

// params returns the parameters that f applies. Each may be nil.
func (f fusion) params() (weight, bias *trainer.Param) {
	if f.norm == nil {
		return nil, f.bias
	}
	return f.norm.Params()[normWeight], f.norm.Params()[normBias]
}

// table returns the normalization table, or nil.
func (f fusion) table() *Tensor {
	if f.norm == nil {
		return nil
	}
	return f.norm.table
}

func poolWindow(l *nn.MaxPool2D) kernels.Window {
	w := kernels.Window{Height: l.Height, Width: l.Width, Size: l.Size, Stride: cmp.Or(l.Stride, l.Size), Padding: l.Padding}
	w.OutHeight, w.OutWidth = l.OutputSize()
	return w
}

func (c *compiler) evaluateBackward(s fused) {
	x := s.x
	g, mask, partial := c.activateBackward(s)
	if s.other != nil {
		s.other.addTerm(g)
	}
	var slopes *Tensor
	if partial != nil {
		slopes = c.finishBackward(s, partial)
	}
	if !x.needsGradient {
		return
	}
	if s.norm == nil && s.pool == nil {
		x.addTerm(g)
		return
	}
	dx := c.like(x.Tensor)
	x.addTerm(dx)
	if s.pool == nil {
		c.launch(kernels.Tiles(c.typed("normalize_back"), dx.pixels(), dx.Groups()), dx, g, mask, x.Tensor, s.table(), slopes, dx.pixels(), dx.Groups())
		return
	}
	w := poolWindow(s.pool)
	c.launch(kernels.Tiles(c.typed("max_pool_back"), dx.pixels(), dx.Groups()),
		dx, g, s.taps, s.ifNormalized(x.Tensor), s.table(), slopes, w.TapBytes(), w, dx.pixels(), dx.Groups())
}

// ifNormalized returns t if f has a normalization, and nil otherwise, so that t needn't be kept for the backward pass.
func (f fusion) ifNormalized(t *Tensor) *Tensor {
	if f.norm == nil {
		return nil
	}
	return t
}

// activateBackward returns the gradient g before ReLU, and the partial sums for the parameters and the slopes, if
// those need any. If only the normalization reads g, it saves storing g: it then returns the gradient after ReLU, and
// the mask that remains to be applied.
func (c *compiler) activateBackward(s fused) (g, mask, partial *Tensor) {
	terms := c.gradientTerms(s.y, 2)
	var second, stored *Tensor
	if len(terms) == 2 {
		second = terms[1]
	}
	canDeferMask := s.norm != nil && s.pool == nil && s.other == nil
	g, mask = terms[0], s.mask
	if second != nil || mask != nil && !canDeferMask {
		stored = c.like(g)
		g, mask = stored, nil
	}
	launch := kernels.Tiles(c.typed("activate_back"), g.pixels(), g.Groups())
	weight, bias := s.params()
	if c.isTrainable(weight) || c.isTrainable(bias) || s.norm != nil && s.x.needsGradient {
		partial = c.newTensor(launch.Grid.Y, 2, g.Pitch(), Wide)
	}
	if stored != nil || partial != nil {
		c.launch(launch, stored, partial, terms[0], second, s.mask, s.ifNormalized(s.pooled), s.table(), g.pixels(), g.Groups())
	}
	return g, mask, partial
}

// finishBackward adds the partial sums to the gradients of the parameters. It returns the table of slopes, or nil if
// the input needs none.
func (c *compiler) finishBackward(s fused, partial *Tensor) (slopes *Tensor) {
	var totals *Tensor
	count := 0
	if s.norm != nil && s.x.needsGradient {
		slopes, count = c.newTensor(slopeRows, 1, s.x.Pitch(), Float32), s.norm.count
		if c.isSynchronized(s.norm.BatchNorm) {
			totals = c.exchange(s.norm, partial)
		}
	}
	weight, bias := s.params()
	c.launch(kernels.Finish("finish_back", s.x.Pitch()), slopes, c.gradientAddr(weight), c.gradientAddr(bias),
		s.table(), partial, totals, float64(count), partial.Rows, s.x.Channels, s.x.Pitch())
	c.complete(weight, bias)
	return slopes
}
