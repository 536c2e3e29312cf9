package runstate

import (
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine/view"
)

// This file examines a source whose facts (statements such as "60000 rows") have changed since the state was saved.
// The run can continue only if rows were appended, and the old rows keep their numbers.
//
// A source has one fact of the kind table for each set of files that it reads, whose count is the number of rows.
// A derived source has further facts, for example about a selection of rows or about packing.
//
// In each function, saved describes the source in the checkpoint, and current the source that is open now.

const newSourceAdvice = "restrict the dataset to its original files and rows, and add the new data to a mixture as a separate source"

// checkSourceGrowth returns an error unless the only change to a mixture source since the checkpoint is that files
// were appended. Derived sources, such as packed ones, may not grow at all. set is the source's opened dataset, and
// savedRows is its original row count.
func (r *reconciler) checkSourceGrowth(id int, saved, current Source, set *view.Set) (savedRows int, err error) {
	label := saved.label(id)
	if !startsWithSavedFiles(saved, current, set) {
		return 0, fmt.Errorf("%s has changed since the state was saved: its file list no longer starts with "+
			"the original files (saved: [%s], current: [%s]); %s", label, saved.summary(), current.summary(), newSourceAdvice)
	}
	wasInMixture := r.saved.lastStage().componentIndex(id) >= 0
	// With a fingerprint, the old rows are known to be intact, so the source can finish them at any position.
	midEpoch := r.resumeAt.Position > 0 && wasInMixture && !saved.fingerprint.IsKnown()
	if err := r.checkGrowth(label, saved, current, midEpoch); err != nil {
		return 0, err
	}
	if !current.readsFilesDirectly() {
		return 0, fmt.Errorf("%s has grown since the state was saved (saved: [%s], current: [%s]), "+
			"but rows cannot be added to a mixture source that is packed, concatenated or otherwise derived; %s",
			label, saved.summary(), current.summary(), newSourceAdvice)
	}
	savedRows = saved.Facts[0].count
	if !saved.fingerprint.IsKnown() && saved.Files == (releasedFiles{}) {
		r.warnInexact("%s has grown since the state was saved, and its first %d rows are assumed to be the original rows; "+
			"if a new file sorts before an original file, some rows will be repeated", label, savedRows)
	}
	return savedRows, nil
}

// startsWithSavedFiles reports whether set, the source's opened dataset, may begin with the files that it was saved
// with.
func startsWithSavedFiles(saved, current Source, set *view.Set) bool {
	if !saved.fingerprint.IsKnown() {
		return !hasMoved(saved, current) && !saved.Files.differsFrom(set)
	}
	change := set.Fingerprint().ChangeSince(saved.fingerprint)
	return change.Mismatch == "" || change.Appended
}

// checkGrowth records that a source has grown since the checkpoint. It returns an error unless all of these are true:
//
//   - Rows were appended, and nothing else differs.
//   - No selection or weights refer to the rows by index.
//   - The current epoch is not already reading the source (midEpoch is false).
func (r *reconciler) checkGrowth(label string, saved, current Source, midEpoch bool) error {
	errChanged := fmt.Errorf("%s has changed since the state was saved (saved: [%s], current: [%s]); %w",
		label, saved.summary(), current.summary(), ErrMismatch)
	if len(saved.Facts) != len(current.Facts) {
		return errChanged
	}
	diff := diffSources(saved, current)
	switch {
	case diff.addedRows == 0:
		return errChanged
	case diff.usesIndices || r.data.Selected: // a selection within the source, or one that applies to the whole run
		return fmt.Errorf("%s has grown by %d rows since the state was saved, so its split, selection or weights "+
			"would apply to different rows; %s", label, diff.addedRows, newSourceAdvice)
	case diff.hasOtherChanges:
		return errChanged
	case midEpoch:
		return fault.Optionf("%s has grown by %d rows in the middle of an epoch, but rows can be added only between epochs, "+
			"even with Config.AllowChanges; to resume now, %s", label, diff.addedRows, newSourceAdvice)
	}
	r.recordChange("%s has grown by %d rows (saved: [%s], current: [%s])", label, diff.addedRows, saved.summary(), current.summary())
	return nil
}

// sourceDiff describes how a data source has changed since a checkpoint was saved.
type sourceDiff struct {
	addedRows       int  // the total number of rows appended
	usesIndices     bool // whether a table that has grown is subject to a row selection or weights
	hasOtherChanges bool // whether anything changed besides the appended rows
}

// diffSources compares the saved and current descriptions of a data source. saved.Facts and current.Facts must have
// the same length.
func diffSources(saved, current Source) (diff sourceDiff) {
	for i, fact := range current.Facts {
		before := saved.Facts[i]
		isSameTable := fact.kind == tableRows && before.kind == tableRows && fact.source == before.source
		if isSameTable && fact.count > before.count {
			diff.addedRows += fact.count - before.count
			diff.usesIndices = diff.usesIndices || current.usesRowIndices(fact)
		} else if fact.stableText != before.stableText { // stableText omits the numbers that grow with the rows
			diff.hasOtherChanges = true
		}
	}
	return diff
}

// usesRowIndices reports whether s applies a row selection or sampling weights to one of its tables. Both depend on
// row indices, so appending rows would invalidate them. tableFact is the table's entry in the dataset description.
func (s Source) usesRowIndices(tableFact Fact) bool {
	return slices.ContainsFunc(s.Facts, func(f Fact) bool {
		// Fact.source is a path through nested sources, such as "source 1: source 0: ".
		enclosesTable := strings.HasPrefix(tableFact.source, f.source)
		return f.refersToRows() && enclosesTable
	})
}

// summary returns a short description of the source, such as "60000 rows", for error messages.
func (s Source) summary() string {
	var texts []string
	for _, fact := range s.Facts[:min(8, len(s.Facts))] {
		texts = append(texts, fact.text)
	}
	return strings.Join(texts, "; ")
}
