package pipeline

import (
	"strings"

	"github.com/shardfeed/shardfeed/internal/rows/accumulation"
	"github.com/shardfeed/shardfeed/pipeline/internal/runstate"
	"github.com/shardfeed/shardfeed/pipeline/internal/streamstate"
)

// SavedOrder has the parts of the Order of a cursor. That text is stored in checkpoints, and has several
// formats. Use [ParseOrder] instead of searching it.
type SavedOrder struct {
	// Accumulation is the number of batches in an optimizer step, at least 1.
	Accumulation int
	// Optimizer is the Order that the run would have with whole optimizer steps as its batches.
	Optimizer string
	// Data is the end of the text, which describes counted rows. It is empty for a whole table, and
	// with a [Stream].
	Data string
	// Recorded says that the order depends on the run's past, such as its lanes or changed weights. A
	// pipeline with the same Config has that order only after [Pipeline.Resume].
	Recorded bool
	// Staged says that a run without a Stream has changed its data.
	Staged bool
}

// ParseOrder returns the parts of the Order of a cursor. It doesn't check the text: [Pipeline.Resume]
// does. A text that it can't read counts as the name of an order.
func ParseOrder(text string) SavedOrder {
	shape, optimizer, err := accumulation.Parse(text)
	if err != nil {
		return SavedOrder{Accumulation: 1, Optimizer: text}
	}
	order := SavedOrder{Accumulation: shape.Batches, Optimizer: optimizer}
	if streamstate.Describes(optimizer) {
		order.Recorded = true
		return order
	}
	name, _, _ := strings.Cut(optimizer, " over ")
	order.Data = optimizer[len(name):]
	if runstate.IsRecorded(optimizer) {
		state, err := runstate.Parse(optimizer)
		order.Recorded = true
		order.Staged = err == nil && len(state.Stages) > 1
	}
	return order
}
