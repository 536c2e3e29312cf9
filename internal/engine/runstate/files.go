package runstate

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine/view"
	"github.com/shardfeed/shardfeed/internal/rows/fingerprint"
)

// This file decides how a run continues if the fingerprint of a source's files has changed.
//
// In each function, saved describes the source in the checkpoint, and current the source that is open now.

// SetFingerprints attaches the fingerprints in a cursor to the sources of the state that was parsed from it.
func (s State) SetFingerprints(files fingerprint.Files) {
	for id := range s.Sources {
		s.Sources[id].fingerprint = files.Source(id)
	}
}

// Fingerprints returns the fingerprint of each source, by ID.
func (s State) Fingerprints() (all []fingerprint.Source) {
	for _, source := range s.Sources {
		all = append(all, source.fingerprint)
	}
	return all
}

// DescribeFileChange returns a sentence that says how the files of a source have changed. label names the source.
func DescribeFileChange(label string, change fingerprint.Change) string {
	return fmt.Sprintf("the files of %s have changed since the state was saved (%s)", label, change.Mismatch)
}

// SameRowsWarning returns the warning for a run that keeps its position although the files of a source have changed.
// selectsRows is as for CheckFileChange.
func SameRowsWarning(label string, change fingerprint.Change, selectsRows bool) string {
	warning := DescribeFileChange(label, change) + "; the run keeps its position, on the assumption that they contain the same rows"
	if selectsRows {
		warning += "; " + selectionRisk
	}
	return warning
}

// SelectionWarning returns the warning for a source with a split, a selection or weights that begins a new epoch on
// replaced files. Equal file names and row counts don't prove that the files contain the same rows.
func SelectionWarning(label string, change fingerprint.Change) string {
	return DescribeFileChange(label, change) + "; " + selectionRisk
}

const selectionRisk = "its split, selection or weights refer to rows by number, so held-out rows may be trained on " +
	"if any rows have moved; in that case, " + newSourceAdvice

// CheckFileChange returns an error for a change of files that even Config.AllowChanges does not permit. selectsRows is
// whether the source has a split, a selection or weights, which refer to its rows by number.
func CheckFileChange(label string, change fingerprint.Change, selectsRows bool) error {
	if change.Renumbered != "" {
		return fault.Optionf("%s, and the classes or categories of column %q now have different numbers; "+
			"list their names in the original order, followed by any new names, in Options.Categories",
			DescribeFileChange(label, change), change.Renumbered)
	}
	if selectsRows && change.Mismatch != "" && !change.KeepsRows {
		return fmt.Errorf("%s, so its split, selection or weights would apply to different rows; %s",
			DescribeFileChange(label, change), newSourceAdvice)
	}
	return nil
}

// SelectsRows reports whether set has a split, a selection or weights.
func SelectsRows(set *view.Set) bool {
	return slices.ContainsFunc(parseFacts(set.Properties()), Fact.refersToRows)
}

// refersToRows reports whether f describes an operation that depends on the numbers of the rows.
func (f Fact) refersToRows() bool { return f.kind == selection || f.kind == mixtureWeights }

// readsFilesDirectly reports whether s has only a row count and reading options, so that it is neither packed,
// concatenated nor otherwise derived.
func (s Source) readsFilesDirectly() bool {
	isDerivation := func(f Fact) bool { return !f.isTopLevel(readOption) }
	return len(s.Facts) > 0 && s.Facts[0].isTopLevel(tableRows) && !slices.ContainsFunc(s.Facts[1:], isDerivation)
}

// acceptsAnyFiles reports whether a run can continue with current after any change of files. That is so if the facts
// are equal, or if both sources read their files directly with the same options.
func acceptsAnyFiles(saved, current Source) bool {
	if saved.readsFilesDirectly() && current.readsFilesDirectly() {
		return slices.Equal(saved.Facts[1:], current.Facts[1:])
	}
	return slices.Equal(saved.Facts, current.Facts)
}

// resumeOnChangedFiles decides how a single dataset continues after its files have changed.
func (r *reconciler) resumeOnChangedFiles(saved, current Source, change fingerprint.Change) error {
	selectsRows := r.data.Selected || SelectsRows(r.data.Set)
	warnAboutSelection := func() {
		if selectsRows && !change.Appended {
			r.warnInexact("%s", SelectionWarning(singleLabel, change))
		}
	}
	if !acceptsAnyFiles(saved, current) { // a derived dataset can only grow
		if err := r.checkDatasetGrowth(saved, current); err != nil {
			return err
		}
		warnAboutSelection()                               // one part of a concatenation may have grown, while another was replaced
		return CheckFileChange(singleLabel, change, false) // checkDatasetGrowth has checked the selections
	}
	if isReordered := len(current.Paths) > 1 && hasMoved(saved, current); isReordered {
		change.KeepsRows = false // the parts of a concatenation often have equal file names
	}
	if err := CheckFileChange(singleLabel, change, selectsRows); err != nil {
		return err
	}
	if err := r.checkOrderFamily(saved); err != nil {
		return err
	}
	description := DescribeFileChange(singleLabel, change)
	r.result.FileChanges = append(r.result.FileChanges, description)
	if !r.isMidEpoch() {
		warnAboutSelection()
		return nil
	}
	oldRows, err := r.countOldRows(saved, current, change)
	switch {
	case err != nil:
		return err
	case oldRows == 0:
		r.result.EndsEpoch = true
		r.result.FileChanges, r.result.Changes = nil, r.result.FileChanges
		r.warnInexact("%s; the rest of epoch %d is skipped, and the next epoch reads the new files", description, r.resumeAt.Epoch)
		warnAboutSelection()
	case oldRows < r.data.Set.Rows():
		r.result.OldRows = oldRows
		r.noteHarmlessChange("files were added to the dataset since the state was saved; "+
			"epoch %d finishes on the %d old rows, and the next epoch reads all %d", r.resumeAt.Epoch, oldRows, r.data.Set.Rows())
	default:
		r.result.Stages = r.saved.Stages // keep the saved lanes
		r.warnInexact("%s", SameRowsWarning(singleLabel, change, selectsRows))
	}
	return nil
}

// countOldRows returns the number of leading rows on which the saved epoch can finish in its original order, or 0 if
// that is impossible.
func (r *reconciler) countOldRows(saved, current Source, change fingerprint.Change) (rows int, err error) {
	switch {
	case change.KeepsRows && slices.Equal(saved.Facts, current.Facts):
		rows = r.data.Set.Rows()
	case change.Appended && current.readsFilesDirectly():
		rows = saved.Facts[0].count
	default:
		return 0, nil
	}
	order, err := r.data.describeOrder(r.data.Set, rows, r.saved.lastStage().Components[0].Lanes)
	if err != nil || order.withoutBatch != saved.Order.withoutBatch { // the order depends on shard boundaries that have moved
		return 0, err
	}
	return rows, r.checkOrder(singleLabel, saved.Order, order)
}

// isReplaced reports whether the i'th source of the current mixture has other files than the saved source id, so that
// it must restart from its first row. It returns an error if the sources were reordered instead, or if the change is
// not supported.
func (r *reconciler) isReplaced(i, id int) (bool, error) {
	saved, current := r.saved.Sources[id], r.current.Sources[i]
	change := r.datasets[i].Fingerprint().ChangeSince(saved.fingerprint)
	if change.Mismatch == "" {
		return false, nil
	}
	if err := r.checkPaths(id, saved, current); err != nil {
		return false, err
	}
	for otherID, other := range r.saved.Sources {
		if other.ReplacedBy == 0 && other.hasSameFiles(current) {
			return false, r.reorderedError(id, otherID)
		}
	}
	if hasMoved(saved, current) {
		change.KeepsRows = false // different datasets often have equal file names
	}
	accepts := acceptsAnyFiles(saved, current)
	// If the facts of a derived source have changed, checkSourceGrowth gives the more specific error.
	if err := CheckFileChange(saved.label(id), change, accepts && SelectsRows(r.datasets[i].Set)); err != nil {
		return false, err
	}
	description := DescribeFileChange(saved.label(id), change)
	switch {
	case change.KeepsRows && slices.Equal(saved.Facts, current.Facts):
		r.result.FileChanges = append(r.result.FileChanges, description)
		r.warnInexact("%s", SameRowsWarning(saved.label(id), change, SelectsRows(r.datasets[i].Set)))
		return false, nil
	case !accepts || change.Appended && current.readsFilesDirectly():
		return false, nil // resumeSource checks the growth
	}
	r.recordChange("%s", description)
	r.warnInexact("%s; the source restarts from its first row", description)
	return true, nil
}

// hasSameFiles reports whether the fingerprints of both sources are known, and match.
func (s Source) hasSameFiles(other Source) bool {
	return s.fingerprint.IsKnown() && other.fingerprint.IsKnown() && s.fingerprint.Mismatch(other.fingerprint) == ""
}
