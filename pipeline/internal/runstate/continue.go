package runstate

import (
	"errors"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/pipeline/internal/view"
)

// This file compares the saved state of a run with the current dataset, and builds the state to resume with. It
// handles a single dataset itself, and leaves mixtures to mixture.go.
//
// A dataset is described by its facts, which are statements such as "60000 rows". In a streaming order, it is read
// as several parallel sequences of shards, called lanes.

// EpochPosition is a position in a run: an epoch, and the number of its samples that all ranks together have
// consumed. The end of an epoch is represented as position 0 of the next one.
type EpochPosition struct{ Epoch, Position int }

// Next is the result of [State.Continue].
type Next struct {
	State
	Changes  []string // descriptions of the differences that need Config.AllowChanges
	Warnings Warnings
}

// ErrOther is wrapped by the errors of Continue that report different data or a different order, and have no
// more specific advice.
var ErrOther = errors.New("the saved state no longer applies, so restore the original dataset and options, or start a new run")

// Continue returns the state with which a saved run resumes at the given position, with the current data.
// It fails if the data differs in a way that would repeat or lose rows. It doesn't change s.
func (s State) Continue(data Data, at EpochPosition) (Next, error) {
	c := &comparison{saved: s, now: New(data), data: data, datasets: data.Sources(), at: at}
	var err error
	switch {
	case c.now.Mixes():
		err = c.continueMixture()
	case s.Mixes():
		err = errors.New("the state was saved with a mixture, but the current dataset is not a mixture; " +
			"to resume with a single source, create a mixture that contains only that source")
	default:
		err = c.continueSingle()
	}
	return c.result, err
}

// comparison holds the inputs and the result of one call of Continue.
type comparison struct {
	saved    State
	now      State // the state that a new run would have; its sources are in the order of the current mixture
	data     Data
	datasets []view.Source // the opened dataset of each source in now
	at       EpochPosition // where the run resumes

	result Next
}

// noteChange records a change that the user has to allow with Config.AllowChanges.
func (c *comparison) noteChange(format string, args ...any) {
	c.result.Changes = append(c.result.Changes, fmt.Sprintf(format, args...))
}

func (c *comparison) warn(format string, args ...any) {
	c.result.Warnings.Inexact = append(c.result.Warnings.Inexact, fmt.Sprintf(format, args...))
}

// note records a warning about a difference that does not affect the rows.
func (c *comparison) note(format string, args ...any) {
	c.result.Warnings.Notes = append(c.result.Warnings.Notes, fmt.Sprintf(format, args...))
}

// Warnings holds the warnings of a resume, by category.
type Warnings struct {
	Inexact []string // warnings that rows may be lost, repeated or reordered
	Notes   []string // all other warnings, such as that the data has moved
}

// singleLabel names the dataset in messages if there is no mixture.
const singleLabel = "the dataset"

// continueSingle resumes a run over a single dataset. The result is the state of a new run, except that it
// normally keeps the saved number of lanes, on which the sampling order depends.
func (c *comparison) continueSingle() error {
	saved, now := c.saved.Sources[0], c.now.Sources[0]
	c.result.State = c.now
	if !slices.Equal(saved.Facts, now.Facts) {
		return c.checkSingleGrowth(saved, now)
	}
	c.warnIfMoved(singleLabel, saved, now)
	// A state stores the lanes in its stages (periods with fixed settings), which have one component per source.
	savedLanes := c.saved.last().Components[0].Lanes
	// Describe the order that the current options give with the saved lanes.
	order, err := c.data.describeOrder(c.data.Set, c.data.Set.Rows(), savedLanes)
	if err != nil {
		return err
	}
	if order == saved.Order { // the usual case
		c.result.Stages = c.saved.Stages // keep the saved lanes
		return nil
	}
	betweenEpochs := c.at.Position == 0
	if betweenEpochs && saved.Order.equalExceptLanes(order) { // for example, the global batch size has changed
		return nil // use the new lanes
	}
	return c.checkOrder(singleLabel, saved.Order, order)
}

// checkSingleGrowth examines a single dataset whose facts have changed. It fails unless rows were appended between
// epochs. The larger dataset has a new sampling order with new lanes, but that order must be of the same family,
// such as shuffled or streaming.
func (c *comparison) checkSingleGrowth(saved, now Source) error {
	midEpoch := c.at.Position > 0
	if err := c.checkGrowth(singleLabel, saved, now, midEpoch); err != nil {
		return err
	}
	order, err := c.data.describeOrder(c.data.Set, c.data.Set.Rows(), nil) // nil chooses new lanes
	if err != nil {
		return err
	}
	if saved.Order.Family != order.Family {
		return orderChangedError(singleLabel, saved.Order, order)
	}
	return nil
}
