// Package schedule lets a trainer.DDP, a model and a process group run a step's collectives on a GPU's streams.
//
// Normally, the ranks agree on each collective before it starts, and the host waits for its result. If the whole list
// of a step is known in advance, they agree once. The host then only queues each collective, and events order it with
// the computation. That requires that no code of the user runs during the step, because it might make other calls.
package schedule

import "context"

// Kind says what a collective operation does, and when its result is needed.
type Kind int

// The kinds of operations.
const (
	Gradients  Kind = iota // sums float32 values, while the computation continues
	Buffers                // broadcasts float32 values from the lowest rank that has rows in the update
	Statistics             // sums float64 values, for which the computation waits
)

// Call is a collective operation on Len values in GPU memory. It starts after the computation that is queued before it.
type Call struct {
	Kind Kind
	Addr uintptr
	Len  int
}

// Rows counts the rows of a rank.
type Rows struct {
	Step   uint32 // in the current step
	Update uint32 // in all steps of the current update
}

// Group is a process group that can run a Step.
type Group interface {
	// CanSchedule reports whether group is this Group itself, and has work for the GPU. A type that embeds the Group
	// may override its collectives, which a Step would bypass.
	CanSchedule(group any) bool
	// BeginStep returns once all ranks have begun a step with the same calls. The caller must call End.
	BeginStep(ctx context.Context, calls []Call, rows Rows) (Step, error)
}

// Step is a list of calls that all ranks have agreed on. Only Wait waits for the GPU or for other ranks.
type Step interface {
	// Rows returns the number of rows of all ranks in this step.
	Rows() int
	// Queue queues c, which must be the next call of the list.
	Queue(ctx context.Context, c Call) error
	// Join makes later computation wait for all queued calls.
	Join() error
	// End marks the end of the step, after the computation that is queued so far. If the step cannot be completed,
	// the other ranks would wait for it forever, so a cause that is not nil makes the group fail.
	End(cause error)
	// Wait waits until the GPU has reached the end, and returns an error if a call has failed.
	Wait(ctx context.Context) error
}

// Stage describes the communication after one part of a model's pass.
type Stage struct {
	Ready      []int // the parameters that the model then reports as ready
	Statistics Call  // the statistics that it then sums over Group
	Group      any   // nil if there are no statistics
}

// Begin is the function with which a model announces the stages of its pass. If it returns a Step, the model must
// queue its statistics there. If it returns nil, the model sums them through the host.
type Begin func(ctx context.Context, stages []Stage) (Step, error)
