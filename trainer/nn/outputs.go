package nn

import "github.com/shardfeed/shardfeed/trainer/nn/internal/gemm"

// outputs is the memory that layers share in a prediction. In training, each
// layer keeps its output for the backward pass. A prediction needs an output only
// until the next layer has run, so a few buffers serve a whole net.
//
// Only the models and containers of this package know when an output has been
// used. So a layer gets a shared buffer only if one of them calls it. A layer from
// another package never sees one, and may keep what its inner layers return.
type outputs struct {
	lending bool // whether the caller of the running layer releases its output
	buffers []outputBuffer
	conv    convScratch
	mul     gemm.Multiplier // of the first layer in this pass that has one
}

type outputBuffer struct {
	Matrix
	used bool
}

// reset releases all buffers.
func (o *outputs) reset() {
	o.lending = false
	o.mul = nil
	for i := range o.buffers {
		o.buffers[i].used = false
	}
}

// take returns the first free buffer. The choice doesn't depend on sizes, so the
// second pass allocates nothing.
func (o *outputs) take(rows, cols int) Matrix {
	i := 0
	for i < len(o.buffers) && o.buffers[i].used {
		i++
	}
	if i == len(o.buffers) {
		o.buffers = append(o.buffers, outputBuffer{})
	}
	o.buffers[i] = outputBuffer{o.buffers[i].Resize(rows, cols), true}
	return o.buffers[i].Matrix
}

// predicting reports whether the layers of p share their outputs.
func (p *Pass) predicting() bool { return p.traced() && p.trace.prediction != nil }

// multiplier returns the multiplier for the forward pass of a layer. A multiplier may
// keep copies of its operands, so in a prediction all layers use the same.
func (p *Pass) multiplier(layer *affine) gemm.Multiplier {
	own := layer.product()
	if !p.predicting() {
		return own
	}
	if p.trace.outputs.mul == nil {
		p.trace.outputs.mul = own
	}
	return p.trace.outputs.mul
}

// lending reports whether the running layer may return a shared buffer.
func (p *Pass) lending() bool { return p.predicting() && p.trace.outputs.lending }

// lend says whether the next layers may return shared buffers. It returns the former setting.
func (p *Pass) lend(lending bool) (before bool) {
	if p.predicting() {
		before, p.trace.outputs.lending = p.trace.outputs.lending, lending
	}
	return before
}

// release frees the shared buffer of m, unless a needed matrix uses the same buffer.
func (p *Pass) release(m Matrix, needed ...Matrix) {
	if !p.predicting() {
		return
	}
	for _, other := range needed {
		if sameMemory(m, other) {
			return
		}
	}
	for i, buffer := range p.trace.outputs.buffers {
		if sameMemory(m, buffer.Matrix) {
			p.trace.outputs.buffers[i].used = false
		}
	}
}

func sameMemory(a, b Matrix) bool {
	return len(a.Data) > 0 && len(b.Data) > 0 && &a.Data[0] == &b.Data[0]
}

// result returns the memory for the output of a layer, and records its shape.
// That is a shared buffer, or else the layer's own.
func (p *Pass) result(own *Matrix, rows int, s shape) (y Matrix) {
	if p.lending() && rows*s.values > 0 {
		y = p.trace.outputs.take(rows, s.values)
	} else {
		*own = own.Resize(rows, s.values)
		y = *own
	}
	p.note(y, s)
	return y
}
