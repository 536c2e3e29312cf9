package nn

import (
	"context"
	"errors"
)

// inferencePass records the arguments of a forward pass that did not save its activations, so that the pass can be
// replayed if gradients are requested later.
type inferencePass struct {
	model   *runner
	pass    Pass
	net     []Layer
	x       Matrix
	inShape shape
}

var errNoActivations = errors.New("nn: cannot compute gradients because the last forward pass ran in inference mode " +
	"and did not save activations; call Forward with a new Pass before calling Backward")

// replay runs the forward pass again, this time saving each layer's activations.
func (p *inferencePass) replay() error {
	m := p.model
	if m.trace.isActive { // a custom layer started a backward pass from within its Forward method
		m.trace.err = errNoActivations
		return errNoActivations
	}
	ctx := context.WithoutCancel(p.pass.Context)
	if err := m.begin(ctx, p.net, false); err != nil {
		return err
	}
	defer m.end()
	m.pass = p.pass
	m.pass.Context = ctx
	m.pass.isRecomputing = true
	_, err := m.forward(p.net, p.x, p.inShape)
	return err
}

// recomputer is embedded in layers to recompute the activations that an inference pass discarded. This lets a program
// backpropagate after inference, for example to compute a saliency map.
type recomputer struct {
	inference *inferencePass // the pass to replay; nil if the activations are still valid
	replayErr error          // error from replaying the pass
}

// recordForward records whether pass p will discard the layer's activations. A layer must call it from Forward.
func (r *recomputer) recordForward(p *Pass) {
	*r = recomputer{}
	if p.isPooling() {
		r.inference = p.trace.inference
	}
}

// restoreActivations recomputes the input and output of the layer's last Forward call, if they were discarded. Errors
// are sticky, so that Backward can report a failure that Gradient had no way to return.
func (r *recomputer) restoreActivations() error {
	if r.inference != nil && r.replayErr == nil {
		r.replayErr = r.inference.replay()
	}
	if r.inference != nil && r.replayErr == nil { // the replay did not run this layer, so it was removed from the net
		r.replayErr = errNoActivations
	}
	return r.replayErr
}
