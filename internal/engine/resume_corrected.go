package engine

import (
	"fmt"

	"github.com/shardfeed/shardfeed/internal/engine/runstate"
	"github.com/shardfeed/shardfeed/sampler"
)

// packingChange describes the difference if cursor c was saved for the same documents, but with other options for Pack.
// Otherwise, it returns "".
func (r resumer) packingChange(c sampler.Cursor) string {
	if !r.set.Packed() || !r.canUseHistory(c) || r.savedFiles.Mismatch(r.initialPlan.files) != "" {
		return ""
	}
	saved, err := runstate.Parse(c.Order)
	if err != nil {
		return ""
	}
	return saved.PackingChange(r.initialPlan.runState)
}

// resumeRepacked resumes from a cursor for which packingChange has returned change. A run that has stopped at a document
// that must not be split can continue only in this way.
func (r resumer) resumeRepacked(c sampler.Cursor, change string) (*samplingPlan, sampler.Cursor, error) {
	if err := r.checkChanges([]string{change}, nil); err != nil {
		return nil, c, fmt.Errorf("sampler: the saved state is from a different dataset: %w", err)
	}
	return r.keepPosition(c, change+"; the run continues on the new packed rows, so it may repeat or miss documents in the current epoch")
}

// keepPosition resumes at the epoch and step of cursor c in the order of a new run, with a warning that this is inexact.
func (r resumer) keepPosition(c sampler.Cursor, warning string) (*samplingPlan, sampler.Cursor, error) {
	if err := r.checkSettings(c); err != nil {
		return nil, c, err
	}
	position := runstate.EpochPosition{Epoch: c.Epoch, Position: c.Step * c.Global}
	return r.finishResume(r.initialPlan, c, position, runstate.Warnings{Inexact: []string{warning}})
}
