package loader

import (
	"iter"

	"github.com/shardfeed/shardfeed/batch"
)

// indexedPlan is implemented by Plans that offer random access to their steps, such as a pipeline's plan.
// The workers then compute each step's sample list in parallel, so that the single goroutine that
// schedules the steps does not become a bottleneck.
type indexedPlan interface {
	// Indexed returns the number of steps in an epoch, and a function that computes a step and is safe for
	// concurrent use. If at is nil, the loader falls back on Plan.Epoch.
	Indexed(epoch int) (steps int, at func(index int) batch.Step)
}

// epochSteps returns an iterator over the training steps of an epoch, omitting the first skip steps. If plan supports
// random access, the yielded steps have no sample indices yet, and the caller must compute each one with stepAt.
// Otherwise stepAt is nil.
func epochSteps(plan Plan, epoch, skip int) (steps iter.Seq[batch.Step], stepAt func(index int) batch.Step) {
	n := 0
	if p, ok := plan.(indexedPlan); ok && skip >= 0 { // a negative skip is left for plan.Epoch to reject
		n, stepAt = p.Indexed(epoch)
	}
	if stepAt == nil {
		return plan.Epoch(epoch, skip), nil
	}
	return func(yield func(batch.Step) bool) {
		for index := skip; index < n; index++ {
			if !yield(batch.Step{Epoch: epoch, Index: index}) {
				return
			}
		}
	}, stepAt
}
