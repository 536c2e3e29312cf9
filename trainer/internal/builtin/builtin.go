// Package builtin gives trainer.DDP access to features of the built-in optimizers (package optim) that are not part
// of the trainer.Optimizer interface.
//
// Optional interface methods would not work. A user-defined type that embeds an SGD would inherit them, even though
// its Update method might use a different learning rate.
package builtin

import (
	"reflect"
	"strings"
)

// Optimizer is one DDP's handle on a built-in SGD or AdamW optimizer. The optimizer's state is owned by the DDP that
// last called ClaimState. It has no owner if the program has restored the state since then.
type Optimizer interface {
	// ClaimState makes this DDP the owner of the optimizer's state. It discards another DDP's state, which may be for
	// different parameters. It fails if the other DDP took over from this one, because the two are then sharing a
	// stateful optimizer.
	ClaimState() error
	// HasOtherOwner reports whether the optimizer's state is owned by another DDP.
	HasOtherOwner() bool
	// PinRate returns the learning rate for step, and makes the next Update use that same value.
	PinRate(step int) float64
	// QueueNorm queues the norm of the gradients in a trainer.Update on their GPU, if the optimizer clips them. The
	// next Update uses the result, so the caller must wait for the GPU first. PinRate discards the result.
	QueueNorm(update any) error
}

// Viewer is the part of package optim that creates handles. Package trainer cannot import optim, which imports it.
type Viewer interface {
	NewView(optimizer any) Optimizer
}

// A Link leads from the optimizer that embeds it to V. Its method is unexported, so it adds nothing to the API.
type Link[V Viewer] struct{}

func (Link[V]) viewer() Viewer { return *new(V) }

// NewView returns a new handle on optimizer, or nil if its concrete type is not *optim.SGD or *optim.AdamW.
func NewView(optimizer any) Optimizer {
	link, ok := optimizer.(interface{ viewer() Viewer })
	t := reflect.TypeOf(optimizer)
	// A user's type may inherit the method from an embedded pointer that is still nil.
	if !ok || t.Kind() != reflect.Pointer || !strings.HasSuffix(t.Elem().PkgPath(), "shardfeed/trainer/optim") {
		return nil
	}
	return link.viewer().NewView(optimizer)
}
