package runstate

import (
	"errors"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/internal/engine/view"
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
	Changes []string // descriptions of the differences that need Config.AllowChanges
	// FileChanges is like Changes, for changes to the files that leave the remaining steps of the epoch as they are.
	FileChanges []string
	// EndsEpoch is true if the saved epoch cannot continue on the current files, so the run moves to the next one.
	EndsEpoch bool
	// OldRows is set if files were appended in the middle of an epoch. That epoch finishes with the saved State, on
	// the first OldRows rows.
	OldRows  int
	Warnings Warnings
}

// ErrMismatch is wrapped by the errors of Continue that report different data or a different order, and have no
// more specific advice.
var ErrMismatch = errors.New("the saved state no longer applies, so restore the original dataset and options, or start a new run")

// Continue returns the state for resuming the saved run s at the given position with the current dataset. It fails if
// the dataset has changed in a way that would repeat or lose rows. It does not modify s.
func (s State) Continue(data Data, at EpochPosition) (Next, error) {
	r := &reconciler{saved: s, current: New(data), data: data, datasets: data.Sources(), resumeAt: at}
	var err error
	switch {
	case r.current.IsMixture():
		err = r.resumeMixture()
	case s.IsMixture():
		err = errors.New("the state was saved with a mixture, but the current dataset is not a mixture; " +
			"to resume with a single source, create a mixture that contains only that source")
	default:
		err = r.resumeSingleDataset()
	}
	return r.result, err
}

// reconciler compares a checkpoint with the current dataset, and builds the state with which training resumes.
type reconciler struct {
	saved    State         // the state from the checkpoint
	current  State         // the state that a new run would have, with sources in their current order
	data     Data          // the current dataset and sampling options
	datasets []view.Source // the opened dataset for each of current.Sources
	resumeAt EpochPosition // where the run resumes

	result Next // the state to resume with, and any changes and warnings
}

// isMidEpoch reports whether the run resumes after the first batch of an epoch.
func (r *reconciler) isMidEpoch() bool { return r.resumeAt.Position > 0 || r.data.MidStep }

// recordChange records a dataset change that the user must permit with Config.AllowChanges.
func (r *reconciler) recordChange(format string, args ...any) {
	r.result.Changes = append(r.result.Changes, fmt.Sprintf(format, args...))
}

// warnInexact records a warning that the resumed run may lose, repeat or reorder rows.
func (r *reconciler) warnInexact(format string, args ...any) {
	r.result.Warnings.Inexact = append(r.result.Warnings.Inexact, fmt.Sprintf(format, args...))
}

// noteHarmlessChange records a warning about a harmless difference from the checkpoint, such as a dataset that has
// moved.
func (r *reconciler) noteHarmlessChange(format string, args ...any) {
	r.result.Warnings.Notes = append(r.result.Warnings.Notes, fmt.Sprintf(format, args...))
}

// Warnings holds the warnings of a resume, by category.
type Warnings struct {
	Inexact []string // warnings that rows may be lost, repeated or reordered
	Notes   []string // all other warnings, such as that the data has moved
}

// singleLabel names the dataset in messages if there is no mixture.
const singleLabel = "the dataset"

// resumeSingleDataset checks a single dataset (not a mixture) against the checkpoint, and stores the state to resume
// with in r.result. It normally keeps the saved number of shards to read in parallel, because the sampling order
// depends on it.
func (r *reconciler) resumeSingleDataset() error {
	saved, current := r.saved.Sources[0], r.current.Sources[0]
	r.result.State = r.current
	if change := r.data.Set.Fingerprint().ChangeSince(saved.fingerprint); change.Mismatch != "" {
		return r.resumeOnChangedFiles(saved, current, change)
	}
	if !slices.Equal(saved.Facts, current.Facts) {
		return r.checkDatasetGrowth(saved, current)
	}
	r.warnIfMoved(singleLabel, saved, current)
	// A state stores the lanes in its stages (periods with fixed settings), which have one component per source.
	savedLanes := r.saved.lastStage().Components[0].Lanes
	// Describe the order that the current options give with the saved lanes.
	order, err := r.data.describeOrder(r.data.Set, r.data.Set.Rows(), savedLanes)
	if err != nil {
		return err
	}
	if order == saved.Order { // the usual case
		r.result.Stages = r.saved.Stages // keep the saved lanes
		return nil
	}
	betweenEpochs := r.resumeAt.Position == 0
	if betweenEpochs && saved.Order.equalExceptLanes(order) { // for example, the global batch size has changed
		return nil // use the new lanes
	}
	return r.checkOrder(singleLabel, saved.Order, order)
}

// checkDatasetGrowth validates a single dataset that has changed since the checkpoint. It returns an error unless
// rows were only appended, the run resumes between epochs, and the type of sampling order (such as shuffled or
// streaming) is unchanged.
func (r *reconciler) checkDatasetGrowth(saved, current Source) error {
	if err := r.checkGrowth(singleLabel, saved, current, r.isMidEpoch()); err != nil {
		return err
	}
	return r.checkOrderFamily(saved)
}

// checkOrderFamily returns an error if a single dataset has another type of sampling order than it was saved with.
func (r *reconciler) checkOrderFamily(saved Source) error {
	order, err := r.data.describeOrder(r.data.Set, r.data.Set.Rows(), nil) // nil chooses new lanes
	if err != nil {
		return err
	}
	if saved.Order.Family != order.Family {
		return orderChangedError(singleLabel, saved.Order, order)
	}
	return nil
}
