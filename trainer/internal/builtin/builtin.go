// Package builtin lets a DDP ask more of the optimizers of package optim than
// the interface trainer.Optimizer has.
//
// Optional methods wouldn't do. A user's type that embeds an SGD would inherit
// them, although its own Update may choose another rate.
package builtin

// Optimizer is an SGD or an AdamW, as one DDP sees it.
type Optimizer interface {
	// Adopt makes the optimizer serve this DDP. It drops the state that earlier
	// updates have left, but not one that was restored since.
	Adopt()
	// FixRate returns the learning rate of a step, which the next Update then uses.
	// It fails if the optimizer has a state, and another DDP has adopted it.
	FixRate(step int) (float64, error)
}

// Of returns a new view of an optimizer, or nil if it is not exactly an SGD or an
// AdamW. Package optim sets it, since it imports package trainer.
var Of = func(optimizer any) Optimizer { return nil }
