// Package accumulation writes and reads what a cursor records of gradient accumulation.
//
// A run that accumulates has the order and the global batch of its optimizer, and its cursors count
// batches. Their Order begins with the run's Shape. A release without accumulation takes all before
// the first " over " for the name of an order, so it refuses them, also if a recorded course follows.
package accumulation

import (
	"fmt"
	"strings"

	"github.com/shardfeed/shardfeed/sampler"
)

const (
	name   = "accumulation/"
	format = name + "1(batches=%d ranks=%d epoch=%d) over "
)

// Shape says how a run cuts its optimizer steps into batches.
type Shape struct {
	Batches int // of a rank in a whole optimizer step; 1 if the run doesn't accumulate
	Ranks   int
	Epoch   int // the batches of a rank in an epoch; 0 if that never ends
}

// Join returns the cursor of a run from that of its optimizer. done counts the batches of the epoch.
func (s Shape) Join(optimizer sampler.Cursor, done int) sampler.Cursor {
	optimizer.Step = done
	if s.Batches > 1 {
		optimizer.Order = fmt.Sprintf(format, s.Batches, s.Ranks, s.Epoch) + optimizer.Order
	}
	return optimizer
}

// Split undoes Join. The optimizer's cursor counts finished optimizer steps, and within counts the
// batches of the next one that are done. A cursor without accumulation is returned as it is.
func Split(c sampler.Cursor) (optimizer sampler.Cursor, within int, s Shape, err error) {
	if !strings.HasPrefix(c.Order, name) {
		return c, 0, Shape{Batches: 1}, nil
	}
	if !strings.HasPrefix(c.Order, name+"1(") {
		return c, 0, s, fmt.Errorf("sampler: the cursor is from a later version of shardfeed: it has the format %.16q, which this one doesn't know: upgrade shardfeed", c.Order)
	}
	_, _ = fmt.Sscanf(c.Order, format, &s.Batches, &s.Ranks, &s.Epoch) // the next line checks the result
	order, ok := strings.CutPrefix(c.Order, fmt.Sprintf(format, s.Batches, s.Ranks, s.Epoch))
	if !ok || s.Batches < 2 || s.Ranks < 1 || s.Epoch < 0 {
		return c, 0, Shape{}, fmt.Errorf("sampler: the cursor is damaged: its order begins with %.60q", c.Order)
	}
	c.Order = order
	if c.Step < 0 { // for sampler.Distributed.Resume to refuse
		return c, 0, s, nil
	}
	ended := s.Epoch > 0 && c.Step >= s.Epoch
	within = c.Step % s.Batches
	c.Step /= s.Batches
	if ended && within > 0 { // the last optimizer step was short
		c.Step++
		within = 0
	}
	return c, within, s, nil
}
