package loader

import (
	"iter"

	"github.com/shardfeed/shardfeed/batch"
)

// indexed is a Plan whose steps the workers can compute, so that the planner's work doesn't grow
// with the number of samples. The plan of a pipeline implements it.
type indexed interface {
	// Indexed returns the number of steps in an epoch, and a function that is safe for concurrent
	// use. If that is nil, the steps come from Epoch.
	Indexed(epoch int) (steps int, at func(index int) batch.Step)
}

// stepsOf returns the steps of an epoch. If at isn't nil, they have only their epoch and index.
func stepsOf(plan Plan, epoch, skip int) (steps iter.Seq[batch.Step], at func(index int) batch.Step) {
	n := 0
	if p, ok := plan.(indexed); ok && skip >= 0 {
		n, at = p.Indexed(epoch)
	}
	if at == nil {
		return plan.Epoch(epoch, skip), nil
	}
	return func(yield func(batch.Step) bool) {
		for index := skip; index < n && yield(batch.Step{Epoch: epoch, Index: index}); index++ {
		}
	}, at
}
