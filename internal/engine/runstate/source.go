package runstate

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine/view"
)

// This file checks that a source of a resumed run still has the rows that it was saved with. It compares the
// source's sampling order and its facts (statements such as "60000 rows"). If the facts differ, growth.go checks that
// rows were only appended. files.go compares the fingerprint of the files. Without one, as for custom data and the
// states that migrate.go handles, the paths take its place.
//
// In each function, saved describes the source in the checkpoint, and current the source that is open now.

// resumeSource verifies that the i'th source of the current mixture still contains the rows of the checkpoint's
// source savedID, possibly followed by new rows. It then updates the source's entry in r.result.
func (r *reconciler) resumeSource(i, savedID int) (err error) {
	saved, current := r.result.Sources[savedID], r.current.Sources[i] // the result starts as a copy of the saved state
	set := r.datasets[i].Set
	saved.Name = cmp.Or(current.Name, saved.Name)
	if !saved.hasSameFiles(current) {
		if err := r.checkPaths(savedID, saved, current); err != nil {
			return err
		}
	}
	// Growth is the only valid reason for different facts. checkSourceGrowth fails if there is another.
	hasGrown := !slices.Equal(saved.Facts, current.Facts)
	savedRows := set.Rows()
	if hasGrown {
		savedRows, err = r.checkSourceGrowth(savedID, saved, current, set)
	} else {
		err = r.checkReleasedFiles(savedID, saved, current, set)
	}
	if err != nil {
		return err
	}
	r.warnIfMoved(saved.label(savedID), saved, current)
	if err := r.checkOrderOfSavedRows(savedID, saved, set, savedRows); err != nil {
		return err
	}

	updated := saved
	updated.Facts, updated.Paths = current.Facts, current.Paths
	updated.Files, updated.fingerprint = releasedFiles{}, current.fingerprint
	if hasGrown {
		// The new rows join in the next stage. A stage is a period of the run with fixed sources and weights.
		nextStage := len(r.result.Stages)
		updated.Grown = append(slices.Clip(saved.Grown), Growth{Stage: nextStage, Rows: savedRows})
	}
	r.result.Sources[savedID] = updated
	return nil
}

// checkPaths returns an error if a source's saved and current paths show that the mixture's sources were reordered or
// renamed since the checkpoint.
func (r *reconciler) checkPaths(id int, saved, current Source) error {
	if !hasMoved(saved, current) {
		return nil
	}
	if otherID := r.saved.sourceWithPaths(current.Paths); otherID >= 0 {
		return r.reorderedError(id, otherID)
	}
	if i := r.current.sourceWithPaths(saved.Paths); i >= 0 {
		return fmt.Errorf("the mixture's sources were reordered or renamed since the state was saved: "+
			"%s is now %s, and %s has taken its place; "+
			"restore the original order or names, and add new sources at the end",
			saved.label(id), r.current.Sources[i].label(i), strings.Join(current.Paths, ", "))
	}
	return nil
}

// reorderedError returns the error for the saved source id, which now has the data of the saved source otherID.
func (r *reconciler) reorderedError(id, otherID int) error {
	return fmt.Errorf("the mixture's sources appear to have been reordered or renamed: "+
		"%s now refers to the data that was saved as %s (current source order: %s); "+
		"restore the original order or names of the sources",
		r.saved.Sources[id].label(id), r.saved.Sources[otherID].label(otherID), r.current.formatPaths())
}

// hasMoved reports whether a source's current paths differ from its saved ones. It returns false if no paths were
// saved.
func hasMoved(saved, current Source) bool {
	return saved.Paths != nil && !slices.Equal(saved.Paths, current.Paths)
}

// sourceWithPaths returns the index of the first source with the given paths that was not replaced, or -1.
func (s State) sourceWithPaths(paths []string) int {
	return slices.IndexFunc(s.Sources, func(source Source) bool { return source.ReplacedBy == 0 && slices.Equal(source.Paths, paths) })
}

// formatPaths returns a comma-separated list of up to 8 source paths, for error messages.
func (s State) formatPaths() string {
	var paths []string
	for _, source := range s.Sources {
		paths = append(paths, source.Paths...)
	}
	if len(paths) > 8 {
		paths = append(paths[:8], "…")
	}
	return strings.Join(paths, ", ")
}

// warnIfMoved warns if the path of a source without a fingerprint has changed since the checkpoint. Moving data is
// allowed, so it warns only if the run reads several paths, which could have been swapped by mistake. label names the
// source in the warning.
func (r *reconciler) warnIfMoved(label string, saved, current Source) {
	hasOnlyPaths := len(saved.Paths) > 0 && !saved.fingerprint.IsKnown()
	hasSeveralPaths := len(r.current.Sources) > 1 || len(current.Paths) > 1
	if hasOnlyPaths && hasMoved(saved, current) && hasSeveralPaths {
		r.noteHarmlessChange("the path of %s has changed from %s to %s since the state was saved; "+
			"resuming on the assumption that the new path contains the original rows",
			label, strings.Join(saved.Paths, ", "), strings.Join(current.Paths, ", "))
	}
}

// checkOrderOfSavedRows returns an error if the first savedRows rows of a source would now be sampled in a different
// order than the checkpoint records.
func (r *reconciler) checkOrderOfSavedRows(id int, saved Source, set *view.Set, savedRows int) error {
	if saved.Order == (Order{}) { // the source was never read
		return nil
	}
	order, err := r.data.describeOrder(set, savedRows, r.saved.latestSourceSettings(id).Lanes)
	if err != nil {
		return err
	}
	return r.checkOrder(saved.label(id), saved.Order, order)
}

// checkOrder returns an error if a source's sampling order has changed since the checkpoint, unless only the global
// batch size has changed and the run resumes between epochs. label names the source in the error.
func (r *reconciler) checkOrder(label string, saved, current Order) error {
	differsBeyondBatch := saved.withoutBatch != current.withoutBatch
	batchIsUnchanged := saved.Global == r.data.Global
	switch {
	case saved == current:
		return nil
	case differsBeyondBatch || batchIsUnchanged: // a new global batch size does not explain the difference
		return orderChangedError(label, saved, current)
	case r.resumeAt.Position > 0: // the run resumes in the middle of an epoch
		return fault.BatchMismatchf("cannot change the global batch size in the middle of an epoch because the sampling " +
			"order depends on it; keep the original size until the epoch ends")
	}
	return nil // the global batch size has changed between epochs
}

func orderChangedError(label string, saved, current Order) error {
	return fmt.Errorf("the sampling order of %s changed from %s to %s; %w", label, saved.text, current.text, ErrMismatch)
}
