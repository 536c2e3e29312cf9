package plan

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/cuda/internal/kernels"
	"github.com/shardfeed/shardfeed/trainer/nn"
)

// value is an activation, and the terms of the gradient with respect to it. No operation changes its inputs, so
// several values may share a term.
type value struct {
	*Tensor
	needsGradient bool // whether a trainable parameter comes before the value
	terms         []*Tensor
}

func (v *value) addTerm(t *Tensor) { v.terms = append(v.terms, t) }

// compiler holds the state of Compile. Errors are sticky, so its methods need not return them.
type compiler struct {
	Config
	plan    Plan
	segment Segment // the unfinished segment
	tensors []*Tensor
	numOps  int
	err     error

	layer      string // the name of the current layer
	numNested  int    // the number of layers inside containers so far
	freeLayout *value // the input, until its first layer has chosen its channels

	backward   []func()         // the backward passes of the operations so far, in forward order
	pending    []*trainer.Param // the parameters that are not yet in a segment's Ready
	isComplete map[*trainer.Param]bool
}

// Compile returns the plan for net, whose parameters are params. AppendKey must have accepted net.
func Compile(net []nn.Layer, params []*trainer.Param, config Config) (*Plan, error) {
	c := &compiler{Config: config, pending: params, isComplete: map[*trainer.Param]bool{}}
	channels, area, err := checkShapes(net, config)
	if err != nil {
		return nil, err
	}
	input := c.newValue(area, channels, false)
	input.useAt(1)
	c.plan.Input, c.freeLayout = input.Tensor, input

	output := c.evaluate(c.compileLayers(net, fusion{x: input}, false))
	c.layer, c.plan.Columns = "", output.columns()
	if _, isFlat := net[len(net)-1].(*nn.Linear); !isFlat && c.Rows > 0 {
		// The loss treats the outputs as flat rows, as a Linear layer does. Check that no BatchNorm expects a
		// different shape.
		if err := nn.Check(append(slices.Clip(net), &nn.Linear{In: c.plan.Columns, Out: 1}), c.Shape); err != nil {
			return nil, err
		}
	}
	if c.CrossEntropy {
		c.crossEntropy(output)
	} else {
		c.hostLoss(output)
	}
	for _, step := range slices.Backward(c.backward) {
		step()
	}
	if len(c.segment.Ops)+len(c.segment.Ready) > 0 || len(c.plan.Segments) == 0 {
		c.endSegment()
	}
	if c.err != nil {
		return nil, c.err
	}
	c.plan.Bytes = arrange(c.tensors)
	return &c.plan, nil
}

// anyShape is a placeholder layer that disables nn.Check's validation of the input shape. This works because nn.Check
// cannot infer the output shape of a layer type from another package.
type anyShape struct{ nn.ReLU }

// checkShapes validates the layers, and returns the layout that the input has unless its first layer needs another.
// Without rows, the input's shape is unknown, and counts as empty.
func checkShapes(net []nn.Layer, c Config) (channels, area int, err error) {
	if c.Rows == 0 {
		return 0, 0, nn.Check(append([]nn.Layer{new(anyShape)}, net...), nil)
	}
	if err := nn.Check(net, c.Shape); err != nil {
		return 0, 0, err
	}
	columns := batch.Field{Shape: c.Shape}.Values()
	switch {
	case columns == 0:
		return 0, 0, fmt.Errorf("gpu: the input has the shape %v, but must have at least one value per row", c.Shape)
	case len(c.Shape) == 3:
		return c.Shape[0], columns / c.Shape[0], nil
	}
	return columns, 1, nil
}

// compileLayers appends the forward pass of net. nested indicates that the layers are inside a container. They are
// numbered as in package nn, so that Dropout generates the same masks as on the CPU.
func (c *compiler) compileLayers(net []nn.Layer, f fusion, nested bool) fusion {
	c.plan.layers = append(c.plan.layers, net...)
	for number, l := range net {
		if nested {
			c.numNested++
			number = -c.numNested
		}
		switch l := l.(type) {
		case *nn.Linear:
			f = c.linear(l, c.evaluate(f))
		case *nn.Conv2D:
			f = c.convolution(l, c.evaluate(f))
		case *nn.BatchNorm:
			f = c.batchNorm(l, c.evaluate(f))
		case *nn.ReLU:
			f.relu = true
		case *nn.MaxPool2D:
			f = c.maxPool(l, f)
		case *nn.GlobalAvgPool:
			f = fusion{x: c.averagePool(l, c.evaluate(f))}
		case *nn.Dropout:
			if c.Train {
				f = fusion{x: c.dropout(Dropout{l, number}, c.evaluate(f))}
			}
		case *nn.Sequential:
			f = c.compileLayers(l.Net, f, true)
		case *nn.Residual:
			f = c.residual(l, c.evaluate(f))
		}
	}
	return f
}

// withChannels returns x, with each row divided into the given number of channels.
func (c *compiler) withChannels(x *value, channels int) *value {
	area := x.columns() / max(channels, 1)
	if x == c.freeLayout {
		x.Area, x.Channels, c.freeLayout = area, channels, nil
		c.checkSize(x.Tensor)
	}
	if x.Channels == channels {
		return x
	}
	regroup := func(to, from *Tensor) *Tensor {
		c.launch(kernels.Flat(c.typed("regroup"), to.Words()), to, from, from.Area, from.Groups(), to.Channels, to.Area, to.Groups(), to.Words())
		return to
	}
	y := c.newValue(area, channels, x.needsGradient)
	regroup(y.Tensor, x.Tensor)
	c.onBackward(y, func() { x.addTerm(regroup(c.like(x.Tensor), c.gradient(y))) })
	return y
}

func (c *compiler) averagePool(l *nn.GlobalAvgPool, x *value) *value {
	c.layer = "GlobalAvgPool"
	x = c.withChannels(x, x.columns()/(l.Height*l.Width))
	y := c.newValue(1, x.Channels, x.needsGradient)
	c.launch(kernels.TilePerRow(c.typed("average_pool"), x.Rows, x.Groups()), y.Tensor, x.Tensor, x.Rows, x.Area, x.Groups())
	c.onBackward(y, func() {
		dy, dx := c.gradient(y), c.like(x.Tensor)
		c.launch(kernels.Flat(c.typed("average_pool_back"), dx.Words()), dx, dy, dx.Area, dx.Groups(), dx.Words())
		x.addTerm(dx)
	})
	return y
}

func (c *compiler) dropout(l Dropout, x *value) *value {
	c.layer = "Dropout"
	x = c.withChannels(x, x.Channels)
	if c.plan.Seeds == nil {
		c.plan.Seeds = c.newTensor(0, 1, 2*c.Rows, Wide)
		c.plan.Seeds.useAt(1)
	}
	seeds := c.plan.Seeds.row(len(c.plan.Dropouts))
	c.plan.Dropouts = append(c.plan.Dropouts, l)
	c.plan.Seeds.Rows++
	limit, scale := l.Threshold()
	apply := func(to, from *Tensor) *Tensor {
		c.launch(kernels.Columns(c.typed("dropout"), to.Rows, to.Area*to.Groups()), to, from, seeds, limit, scale, to.Rows, to.Area, to.Groups())
		return to
	}
	y := c.newValue(x.Area, x.Channels, x.needsGradient)
	apply(y.Tensor, x.Tensor)
	c.onBackward(y, func() { x.addTerm(apply(c.like(x.Tensor), c.gradient(y))) })
	return y
}

// crossEntropy appends the loss of the scores, and its gradient.
func (c *compiler) crossEntropy(scores *value) {
	scores = c.withChannels(scores, scores.columns())
	results, scale := c.newTensor(numResults, 1, c.Rows, Wide), c.newVector(1, Wide)
	results.useAt(1)
	results.useAt(endOfPass)
	scale.useAt(1)
	c.plan.Results, c.plan.Scale = results, scale
	var gradient *Tensor
	if scores.needsGradient {
		gradient = c.like(scores.Tensor)
		scores.addTerm(gradient)
	}
	c.launch(kernels.BlockPerRow(c.typed("cross_entropy"), c.Rows, scores.Channels),
		results.row(Losses), results.row(Predictions), gradient, scores.Tensor, results.row(Labels), scale, scores.Channels, scores.Pitch())
}

// hostLoss appends the operations that pass the outputs to the host and, in training, receive their gradient.
func (c *compiler) hostLoss(y *value) {
	y = c.withChannels(y, y.Channels)
	n := c.Rows * y.columns()
	c.plan.Output = c.newVector(n, Float32)
	c.launch(kernels.Flat(c.typed("to_rows"), n), c.plan.Output, y.Tensor, y.Channels, y.Area, y.Groups(), n)
	c.plan.Output.useAt(endOfPass)
	if !c.Train {
		return
	}
	c.segment.NeedsGradient = true
	c.endSegment()
	c.plan.OutputGradient = c.newVector(n, Float32)
	dy := c.like(y.Tensor)
	op := FromRows(dy, c.plan.OutputGradient, batch.Float32, 1, c.Rows)
	c.launch(op.Action.(kernels.Launch), op.Args...)
	y.addTerm(dy)
}

// FromRows returns the operation that fills y from dense rows of numbers at the place or address x. It divides the
// numbers by divisor, and sets the remaining rows of y to 0.
func FromRows(y *Tensor, x any, t batch.Type, divisor float32, rows int) Op {
	launch := kernels.Flat(kernels.Typed("from_rows", y.Type == BFloat16), y.Words())
	return Op{Action: launch, Args: []any{y, x, kernels.NumberType(t), divisor, rows, y.Channels, y.Area, y.Groups(), y.Words()}}
}

// SetTargets returns the operation that fills the labels of p.Results from the column at the given address, and
// p.Scale.
func (p *Plan) SetTargets(column uintptr, t batch.Type, scale float64, rows int) Op {
	n := p.Input.Rows
	return Op{Action: kernels.Flat("set_targets", n), Args: []any{p.Results.row(Labels), p.Scale, column, kernels.NumberType(t), scale, rows, n}}
}
