package nn

import (
	"context"
	"errors"
)

// prediction is a forward pass in which the layers have shared their outputs.
// It keeps enough to repeat the pass.
type prediction struct {
	model *passes
	pass  Pass
	net   []Layer
	x     Matrix
	in    shape
}

var errOutputsGone = errors.New("nn: cannot compute gradients because the last forward pass ran in inference mode " +
	"and did not save activations; call Forward with a new Pass before calling Backward")

// repeat runs the prediction again, and lets each layer keep its output.
func (p *prediction) repeat() error {
	m := p.model
	if m.trace.active { // a layer of the program goes backward within its Forward
		m.trace.err = errOutputsGone
		return errOutputsGone
	}
	ctx := context.WithoutCancel(p.pass.Context)
	if err := m.begin(ctx, p.net, false); err != nil {
		return err
	}
	defer m.end()
	m.pass = p.pass
	m.pass.Context = ctx
	m.pass.recomputing = true
	_, err := m.forward(p.net, p.x, p.in)
	return err
}

// recaller is the part of a layer that gets its input and output back after a
// prediction. A program may go backward from there, as for a saliency map.
type recaller struct {
	forgotten *prediction // that made the last Forward, or nil
	failure   error       // of repeating it
}

// ranIn records the pass of a Forward.
func (r *recaller) ranIn(p *Pass) {
	*r = recaller{}
	if p.lending() {
		r.forgotten = p.trace.prediction
	}
}

// recall makes the input and output of the last Forward valid. Gradient can't
// return the error, so Backward gets it again.
func (r *recaller) recall() error {
	if r.forgotten != nil && r.failure == nil {
		r.failure = r.forgotten.repeat()
	}
	if r.forgotten != nil && r.failure == nil { // the layer has left the net
		r.failure = errOutputsGone
	}
	return r.failure
}
