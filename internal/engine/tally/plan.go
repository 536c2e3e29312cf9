package tally

import "cmp"

// Plan describes the steps of one rank, for the [History] that counts its rows. A step is one batch. With gradient
// accumulation, several steps make up one optimizer step.
type Plan struct {
	Steps        int // the number of steps in an epoch
	Accumulation int // the number of steps in an optimizer step
	// RowsBefore returns, for each data source, the number of rows that all ranks together draw before a position.
	// If the position is inside an optimizer step, all rows of that optimizer step are included.
	RowsBefore func(Position) []int
	Ahead      int // the maximum number of steps that are read but not yet delivered
}

// Position identifies the point just before a step.
type Position struct{ Epoch, Step int }

// Before reports whether p is earlier than other.
func (p Position) Before(other Position) bool {
	return cmp.Or(cmp.Compare(p.Epoch, other.Epoch), cmp.Compare(p.Step, other.Step)) < 0
}

// Position returns the Position for the given epoch and step, normalizing the end of an epoch to the start of the
// next.
func (p Plan) Position(epoch, step int) Position {
	if step >= p.Steps {
		return Position{Epoch: epoch + 1}
	}
	return Position{epoch, step}
}

// After returns the position one step later.
func (p Plan) After(at Position) Position { return p.Position(at.Epoch, at.Step+1) }
