// Package accumulation encodes and parses the gradient accumulation settings that a cursor records.
//
// With gradient accumulation, the sampling order and the global batch refer to optimizer steps, but cursors count
// batches. A cursor's Order then starts with the run's Shape. Releases that do not support accumulation treat
// everything before the first " over " as the name of a sampling order, so they reject these cursors, even if a
// recorded run state follows.
package accumulation

import (
	"fmt"
	"strings"
)

const (
	name   = "accumulation/"
	format = name + "1(batches=%d ranks=%d epoch=%d) over "
)

// Shape describes how a run divides its optimizer steps into batches.
type Shape struct {
	Batches int // batches per rank in a full optimizer step; 1 without accumulation
	Ranks   int
	Epoch   int // batches per rank in an epoch; 0 if the epoch is endless
}

// Order returns the sampler.Cursor.Order of a run. optimizer is the sampling order of its optimizer steps.
func (s Shape) Order(optimizer string) string {
	if s.Batches <= 1 {
		return optimizer
	}
	return fmt.Sprintf(format, s.Batches, s.Ranks, s.Epoch) + optimizer
}

// Parse is the inverse of Shape.Order.
func Parse(order string) (s Shape, optimizer string, err error) {
	if !strings.HasPrefix(order, name) {
		return Shape{Batches: 1}, order, nil
	}
	if !strings.HasPrefix(order, name+"1(") {
		return s, "", fmt.Errorf("sampler: the saved state has unsupported format %.16q, written by a newer version of shardfeed; upgrade shardfeed", order)
	}
	_, _ = fmt.Sscanf(order, format, &s.Batches, &s.Ranks, &s.Epoch) // the next line checks the result
	optimizer, ok := strings.CutPrefix(order, s.Order(""))
	isInRange := s.Batches >= 2 && s.Ranks >= 1 && s.Epoch >= 0
	if !ok || !isInRange {
		return Shape{}, "", fmt.Errorf("sampler: the saved state is corrupt: invalid gradient accumulation settings in %.60q", order)
	}
	return s, optimizer, nil
}

// Steps converts done, the number of batches consumed in an epoch, to the number of completed optimizer steps and the
// number of batches consumed within the current step.
func (s Shape) Steps(done int) (steps, within int) {
	if s.Batches <= 1 {
		return done, 0
	}
	steps, within = done/s.Batches, done%s.Batches
	isEpochOver := s.Epoch > 0 && done >= s.Epoch
	if isEpochOver && within > 0 { // the last optimizer step was short
		return steps + 1, 0
	}
	return steps, within
}
