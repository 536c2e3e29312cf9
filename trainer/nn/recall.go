package nn

import (
	"context"
	"errors"
)

// inferencePass records the arguments of a forward pass that did not save its activations, so that the pass can be
// replayed if gradients are requested later.
type prediction struct {
	model *passes
	pass  Pass
	net   []Layer
	x     Matrix
	in    shape
}

var errOutputsGone = errors.New("nn: cannot compute gradients because the last forward pass ran in inference mode " +
	"and did not save activations; call Forward with a new Pass before calling Backward")

// replay runs the forward pass again, this time saving each layer's activations.
func (p *prediction) repeat() error {
	m := p.model
	if m.trace.active { // a custom layer started a backward pass from within its Forward method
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

// recomputer is embedded in layers to recompute the activations that an inference pass discarded. This lets a program
// backpropagate after inference, for example to compute a saliency map.
type recaller struct {
	forgotten *prediction // the pass to replay; nil if the activations are still valid
	failure   error       // error from replaying the pass
}

// recordForward records whether pass p will discard the layer's activations. A layer must call it from Forward.
func (r *recaller) ranIn(p *Pass) {
	*r = recaller{}
	if p.lending() {
		r.forgotten = p.trace.prediction
	}
}

// restoreActivations recomputes the input and output of the layer's last Forward call, if they were discarded. Errors
// are sticky, so that Backward can report a failure that Gradient had no way to return.
func (r *recaller) recall() error {
	if r.forgotten != nil && r.failure == nil {
		r.failure = r.forgotten.repeat()
	}
	if r.forgotten != nil && r.failure == nil { // the replay did not run this layer, so it was removed from the net
		r.failure = errOutputsGone
	}
	return r.failure
}
