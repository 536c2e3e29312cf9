package plan

import (
	"fmt"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/cuda/internal/kernels"
	"github.com/shardfeed/shardfeed/trainer/internal/modelstate"
)

// This file has the methods with which layers create tensors and append operations.

func (c *compiler) newTensor(rows, area, channels int, t Type) *Tensor {
	tensor := &Tensor{Rows: rows, Area: area, Channels: channels, Type: t}
	c.checkSize(tensor)
	c.tensors = append(c.tensors, tensor)
	return tensor
}

// checkSize records an error if the kernels' 32-bit indices cannot address t.
func (c *compiler) checkSize(t *Tensor) {
	if values := t.pixels() * t.Pitch(); values > math.MaxInt32 {
		c.fail(fmt.Errorf("a tensor has %d values, which exceeds the limit of 2^31-1; use smaller batches or layers", values))
	}
}

func (c *compiler) newVector(n int, t Type) *Tensor { return c.newTensor(1, 1, n, t) }

// like returns a new tensor with the shape and type of t.
func (c *compiler) like(t *Tensor) *Tensor { return c.newTensor(t.Rows, t.Area, t.Channels, t.Type) }

func (c *compiler) newValue(area, channels int, needsGradient bool) *value {
	return &value{Tensor: c.newTensor(c.Rows, area, channels, c.Type), needsGradient: needsGradient}
}

// fail records err, unless it is nil or an error is already recorded.
func (c *compiler) fail(err error) {
	if c.err == nil {
		c.err = LayerError(c.layer, err)
	}
}

// LayerError adds the name of a layer to err, which may be nil. The name may be empty.
func LayerError(layer string, err error) error {
	switch {
	case err == nil:
		return nil
	case layer == "":
		return fmt.Errorf("gpu: %w", err)
	}
	return fmt.Errorf("gpu: layer %s: %w", layer, err)
}

// typed returns the name of a kernel's variant for the type of the activations.
func (c *compiler) typed(kernel string) string { return kernels.Typed(kernel, c.Type == BFloat16) }

// emit appends an operation, and extends the lifetimes of its tensors.
func (c *compiler) emit(action any, args ...any) {
	c.numOps++
	for _, arg := range args {
		if place, ok := placeOf(arg); ok && place.Tensor != nil {
			place.useAt(c.numOps)
		}
	}
	c.segment.Ops = append(c.segment.Ops, Op{c.layer, action, args})
}

// launch appends the launch of a kernel, unless that has no threads.
func (c *compiler) launch(l kernels.Launch, args ...any) {
	if !l.IsEmpty() {
		c.emit(l, args...)
	}
}

func (c *compiler) endSegment() {
	c.plan.Segments = append(c.plan.Segments, c.segment)
	c.segment = Segment{}
}

// onBackward registers the backward pass of the operations that have computed y. It runs only if y needs a gradient,
// after those of all later operations.
func (c *compiler) onBackward(y *value, step func()) {
	if layer := c.layer; y.needsGradient {
		c.backward = append(c.backward, func() {
			c.layer = layer
			step()
		})
	}
}

// gradientTerms adds up terms of y's gradient until at most limit remain, and returns those.
func (c *compiler) gradientTerms(y *value, limit int) []*Tensor {
	for len(y.terms) > limit {
		sum := c.like(y.Tensor)
		c.activate(sum, nil, y.terms[0], y.terms[1], nil, 0, false)
		y.terms = append(y.terms[2:], sum)
	}
	return y.terms
}

// gradient returns the gradient with respect to y.
func (c *compiler) gradient(y *value) *Tensor { return c.gradientTerms(y, 1)[0] }

// isTrainable reports whether the plan computes the gradient of p, which may be nil.
func (c *compiler) isTrainable(p *trainer.Param) bool {
	return c.Train && p != nil && p.Role == trainer.Trained
}

// gradientAddr returns the address of p's gradient, or 0 if the plan doesn't compute it.
func (c *compiler) gradientAddr(p *trainer.Param) uintptr {
	if !c.isTrainable(p) {
		return 0
	}
	return p.Grad.Addr()
}

// complete records that the operations so far compute the whole gradient of params. Parameters become ready from the
// last to the first. The segment ends with a bucket, so that its all-reduce overlaps with the next segment.
func (c *compiler) complete(params ...*trainer.Param) {
	for _, p := range params {
		c.isComplete[p] = true
	}
	endsBucket := false
	for i, p := range slices.Backward(c.pending) {
		if c.isTrainable(p) {
			if !c.isComplete[p] {
				break
			}
			c.segment.Ready = append(c.segment.Ready, i)
			endsBucket = endsBucket || modelstate.Of(p).EndsBucket
		}
		c.pending = c.pending[:i]
	}
	if endsBucket {
		c.endSegment()
	}
}
