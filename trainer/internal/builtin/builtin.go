// Package builtin gives trainer.DDP access to features of the built-in optimizers (package optim) that are not part
// of the trainer.Optimizer interface.
//
// Optional interface methods would not work. A user-defined type that embeds an SGD would inherit them, even though
// its Update method might use a different learning rate.
package builtin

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

// NewView returns a new handle on optimizer, or nil if its concrete type is not *optim.SGD or *optim.AdamW. Package
// optim sets this variable, which avoids an import cycle with package trainer.
var NewView = func(optimizer any) Optimizer { return nil }
