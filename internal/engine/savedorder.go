package engine

import (
	"strings"

	"github.com/shardfeed/shardfeed/internal/engine/runstate"
	"github.com/shardfeed/shardfeed/internal/engine/streamstate"
	"github.com/shardfeed/shardfeed/internal/rows/accumulation"
	"github.com/shardfeed/shardfeed/internal/rows/fingerprint"
	"github.com/shardfeed/shardfeed/sampler"
)

// SavedOrder is the parsed form of sampler.Cursor.Order, a string that is stored in checkpoints. The string has
// several formats, so use [ParseOrder] instead of inspecting it directly.
type SavedOrder struct {
	// Accumulation is the number of batches in an optimizer step, at least 1.
	Accumulation int
	// Optimizer is the Order string without its fingerprint of the files and its gradient accumulation settings.
	Optimizer string
	// Data is the string's description of the dataset, from " over " to the end. It is empty for a table without
	// operations, and for a dataset with a [Stream].
	Data string
	// Recorded reports whether the order depends on the run's history, such as changed weights, or an
	// automatically chosen number of shards to read at once. If so, a pipeline with the same Config reproduces the
	// order only after [Pipeline.Resume].
	Recorded bool
	// Staged reports whether the dataset was changed during the run. It is always false with a Stream.
	Staged bool
}

// ParseOrder parses the Order of a cursor. It does not validate the string; [Pipeline.Resume] does. An
// unrecognized string is treated as the name of an order.
func ParseOrder(text string) SavedOrder {
	// Strip the fingerprint and the gradient accumulation settings, if there are any.
	settings, remainder, err := accumulation.Parse(fingerprint.Trim(text))
	if err != nil { // Resume will report the error
		return SavedOrder{Accumulation: 1, Optimizer: text}
	}
	order := SavedOrder{Accumulation: settings.Batches, Optimizer: remainder}
	if hasStreams := streamstate.IsStreamOrder(remainder); hasStreams {
		order.Recorded = true // the order of a stream always depends on the history
		return order
	}
	// The remainder is "<order>" or "<order> over <dataset>". Data includes the " over ".
	name, _, _ := strings.Cut(remainder, " over ")
	order.Data = remainder[len(name):]
	if runstate.HasJSONState(remainder) {
		state, err := runstate.Parse(remainder) // this error is also left to Resume
		order.Recorded = true
		order.Staged = err == nil && len(state.Stages) > 1 // each change to the dataset starts a new stage
	}
	return order
}

// optimizerPosition is a checkpoint position expressed in optimizer steps rather than batches. For example, with 3
// batches per optimizer step, 7 batches are 2 completed steps and 1 extra batch.
type optimizerPosition struct {
	cursor       sampler.Cursor     // the position after the last completed optimizer step
	extraBatches int                // the number of batches consumed since that step
	accumulation accumulation.Shape // the gradient accumulation settings of the saved run
	files        fingerprint.Files  // the fingerprint of the saved run's files
}

// toOptimizerPosition converts the position of c from batches to optimizer steps, using the gradient accumulation
// settings stored in c. The resulting cursor's Order has neither those settings nor the fingerprint.
func toOptimizerPosition(c sampler.Cursor) (optimizerPosition, error) {
	files, order, err := fingerprint.Cut(c.Order)
	if err != nil {
		return optimizerPosition{}, err
	}
	shape, order, err := accumulation.Parse(order)
	if err != nil {
		return optimizerPosition{}, err
	}
	at := optimizerPosition{cursor: c, accumulation: shape, files: files}
	at.cursor.Order = order
	if c.Step > 0 { // step 0 needs no conversion, and sampler.Distributed.Resume will reject a negative step
		at.cursor.Step, at.extraBatches = shape.Steps(c.Step)
	}
	return at, nil
}
