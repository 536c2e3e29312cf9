// Package accumulation writes and reads what a cursor records of gradient accumulation.
//
// A run that accumulates has the order and the global batch of its optimizer, and its cursors count
// batches. Their Order begins with the run's Shape. A release without accumulation takes all before
// the first " over " for the name of an order, so it refuses them, also if a recorded run state follows.
package accumulation

import (
	"fmt"
	"strings"
)

const (
	name   = "accumulation/"
	format = name + "1(batches=%d ranks=%d epoch=%d) over "
)

// Shape says how a run divides its optimizer steps into batches.
type Shape struct {
	Batches int // of a rank in a whole optimizer step; 1 if the run doesn't accumulate
	Ranks   int
	Epoch   int // the batches of a rank in an epoch; 0 if that never ends
}

// Order returns the sampler.Cursor.Order of a run, given its optimizer's order.
func (s Shape) Order(optimizer string) string {
	if s.Batches <= 1 {
		return optimizer
	}
	return fmt.Sprintf(format, s.Batches, s.Ranks, s.Epoch) + optimizer
}

// Parse undoes Shape.Order.
func Parse(order string) (s Shape, optimizer string, err error) {
	if !strings.HasPrefix(order, name) {
		return Shape{Batches: 1}, order, nil
	}
	if !strings.HasPrefix(order, name+"1(") {
		return s, "", fmt.Errorf("sampler: the saved state has unsupported format %.16q, written by a newer version of shardfeed; upgrade shardfeed", order)
	}
	_, _ = fmt.Sscanf(order, format, &s.Batches, &s.Ranks, &s.Epoch) // the next line checks the result
	optimizer, ok := strings.CutPrefix(order, s.Order(""))
	if !ok || s.Batches < 2 || s.Ranks < 1 || s.Epoch < 0 {
		return Shape{}, "", fmt.Errorf("sampler: the saved state is corrupt: invalid gradient accumulation settings in %.60q", order)
	}
	return s, optimizer, nil
}

// Steps returns how many optimizer steps are over after some batches of an epoch, and how many
// batches of the next one.
func (s Shape) Steps(done int) (steps, within int) {
	if s.Batches <= 1 {
		return done, 0
	}
	steps, within = done/s.Batches, done%s.Batches
	if s.Epoch > 0 && done >= s.Epoch && within > 0 { // the last optimizer step was short
		return steps + 1, 0
	}
	return steps, within
}
