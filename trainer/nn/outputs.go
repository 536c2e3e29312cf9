package nn

import (
	"slices"

	"github.com/shardfeed/shardfeed/trainer/nn/internal/gemm"
)

// outputPool holds the buffers that layers share during inference. In training, each layer keeps its output for the
// backward pass. In inference, an output is needed only until the next layer has run, so a few buffers suffice for
// the whole network.
//
// Only built-in models and containers release buffers, so a layer gets a pooled buffer only when one of them calls it
// directly. Custom layers never receive pooled buffers, and may therefore retain the outputs of their nested layers.
type outputPool struct {
	isEnabled    bool // whether the current layer may return a pooled buffer
	buffers      []outputBuffer
	overwritable Matrix // the current layer's input, if it is a pooled buffer that nothing reads afterwards
	conv         convScratches
	mul          gemm.Multiplier // shared by all layers; borrowed from the first layer that needs one
}

type outputBuffer struct {
	Matrix
	inUse bool
}

// reset marks all buffers as free, in preparation for a new forward pass.
func (o *outputPool) reset() {
	o.isEnabled = false
	o.overwritable = Matrix{}
	o.mul = nil
	for i := range o.buffers {
		o.buffers[i].inUse = false
	}
}

// acquire returns the first free buffer, resized to rows×cols, and adds a buffer if none is free. It ignores buffer
// sizes when choosing, so that a repeated pass makes the same choices and does not allocate.
func (o *outputPool) acquire(rows, cols int) Matrix {
	i := 0
	for i < len(o.buffers) && o.buffers[i].inUse {
		i++
	}
	if i == len(o.buffers) {
		o.buffers = append(o.buffers, outputBuffer{})
	}
	o.buffers[i] = outputBuffer{o.buffers[i].Resize(rows, cols), true}
	return o.buffers[i].Matrix
}

// isInference reports whether p is an inference pass in which layers share buffers instead of saving their
// activations.
func (p *Pass) isInference() bool { return p.isTraced() && p.trace.inference != nil }

// multiplier returns the matrix multiplier for layer's forward pass. During inference, all layers share one to save
// memory, because a multiplier may keep copies of its operands.
func (p *Pass) multiplier(layer *affine) gemm.Multiplier {
	layerMul := layer.multiplier()
	if !p.isInference() {
		return layerMul
	}
	if p.trace.pool.mul == nil {
		p.trace.pool.mul = layerMul
	}
	return p.trace.pool.mul
}

// isPooling reports whether the current layer may write its output to a pooled buffer.
func (p *Pass) isPooling() bool { return p.isInference() && p.trace.pool.isEnabled }

// setPooling enables or disables pooled output buffers for the layers that run next, and returns the previous
// setting. It has no effect outside inference.
func (p *Pass) setPooling(enabled bool) (previous bool) {
	if p.isInference() {
		previous, p.trace.pool.isEnabled = p.trace.pool.isEnabled, enabled
	}
	return previous
}

// release returns m's buffer to the output pool, unless a matrix in keep uses the same buffer. It does nothing if m
// is not pooled.
func (p *Pass) release(m Matrix, keep ...Matrix) {
	if !p.isInference() {
		return
	}
	for _, other := range keep {
		if sameMemory(m, other) {
			return
		}
	}
	for i, buffer := range p.trace.pool.buffers {
		if sameMemory(m, buffer.Matrix) {
			p.trace.pool.buffers[i].inUse = false
		}
	}
}

// allowOverwrite lets the next layer write its output over its input x, unless x is not pooled or keep uses the same
// buffer.
func (p *Pass) allowOverwrite(x, keep Matrix) {
	if !p.isInference() {
		return
	}
	pool := &p.trace.pool
	pool.overwritable = Matrix{}
	isPooled := slices.ContainsFunc(pool.buffers, func(b outputBuffer) bool { return sameMemory(x, b.Matrix) })
	if isPooled && !sameMemory(x, keep) {
		pool.overwritable = x
	}
}

func sameMemory(a, b Matrix) bool {
	return len(a.Data) > 0 && len(b.Data) > 0 && &a.Data[0] == &b.Data[0]
}

// allocOutput returns a matrix for a layer's output, and records that its rows have shape s. It uses a pooled buffer
// if pooling is enabled, and otherwise resizes and returns *layerBuf.
func (p *Pass) allocOutput(layerBuf *Matrix, rows int, s shape) (y Matrix) {
	if p.isPooling() && rows*s.size > 0 {
		y = p.trace.pool.acquire(rows, s.size)
	} else {
		*layerBuf = layerBuf.Resize(rows, s.size)
		y = *layerBuf
	}
	p.recordShape(y, s)
	return y
}

// allocElementwiseOutput is allocOutput for a layer that computes each output value from the value of x at the same
// position. It returns x itself if that may be overwritten, which saves memory traffic.
func (p *Pass) allocElementwiseOutput(layerBuf *Matrix, x Matrix, s shape) Matrix {
	if !p.isPooling() || !sameMemory(x, p.trace.pool.overwritable) {
		return p.allocOutput(layerBuf, x.Rows, s)
	}
	p.recordShape(x, s)
	return x
}
