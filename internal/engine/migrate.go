package engine

import (
	"fmt"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine/runstate"
	"github.com/shardfeed/shardfeed/sampler"
)

// This file resumes from the cursors of v0.12.0 and earlier, whose rows or description may have been corrected since.

// resumeOnCorrectedRows is like resumeAtStepBoundary for a cursor of an earlier release, which read different rows or labels
// from the same files. The old rows cannot be restored, so with Config.AllowChanges the run keeps its position even if
// the saved order no longer applies.
func (r resumer) resumeOnCorrectedRows(c sampler.Cursor) (*samplingPlan, sampler.Cursor, error) {
	if !r.cfg.AllowChanges {
		return nil, c, fault.Optionf("sampler: %s; to continue on the corrected dataset, set Config.AllowChanges", r.correction)
	}
	warning := fmt.Sprintf("%s; the run continues on the corrected dataset, so the current epoch may repeat or miss rows, "+
		"and a split of the dataset may hold out rows that were already trained on", r.correction)
	r.correction = ""
	next, at, err := r.resumeAtStepBoundary(c)
	if err == nil {
		r.cfg.warnResume(warning)
	}
	if err == nil || r.set.HasStreams() { // a stream has its own ways to continue with other files
		return next, at, err
	}
	return r.keepPosition(c, warning)
}

// splitCorrections returns a correction if cursor c was saved for a program that now splits its dataset earlier, as the
// error about overlapping splits advises.
func (r resumer) splitCorrections(c sampler.Cursor) []string {
	if r.set.HasStreams() || !r.canUseHistory(c) {
		return nil
	}
	if saved, err := runstate.Parse(c.Order); err != nil || !saved.SplitsLaterThan(r.initialPlan.runState) {
		return nil
	}
	return []string{"it was split after an operation that can repeat rows, and is now split first"}
}
