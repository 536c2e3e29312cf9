// Package builtin lets a DDP ask more of the optimizers of package optim than
// the interface trainer.Optimizer has.
//
// Optional methods wouldn't do. A user's type that embeds an SGD would inherit
// them, although its own Update may choose another rate.
package builtin

// Optimizer is an SGD or an AdamW, as one DDP sees it. Its state belongs to the DDP that last
// called Take, or to none if the program has restored it since.
type Optimizer interface {
	// Take makes the state this DDP's. It drops another DDP's state, which may be for other
	// parameters. It fails if that DDP took it from this one, since the two then alternate.
	Take() error
	// Taken reports whether the state belongs to another DDP.
	Taken() bool
	// FixRate returns the learning rate of a step, which the next Update then uses.
	FixRate(step int) float64
}

// Of returns a new view of an optimizer, or nil if it is not exactly an SGD or an
// AdamW. Package optim sets it, since it imports package trainer.
var Of = func(optimizer any) Optimizer { return nil }
