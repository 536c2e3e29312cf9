package streamstate

import (
	"github.com/shardfeed/shardfeed/internal/engine/runstate"
	"github.com/shardfeed/shardfeed/internal/engine/view"
	"github.com/shardfeed/shardfeed/internal/rows/fingerprint"
)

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

// updateFingerprint stores the current fingerprint of source in saved, its entry in the checkpoint, and records a
// change if the files differ.
func (r *ResumedRun) updateFingerprint(source view.Source, saved *Source) error {
	old, current := saved.fingerprint, source.Fingerprint()
	saved.fingerprint = current.Source
	if source.Stream() != nil && !old.HasSameSizes(current.Source) { // originalFiles has named the files that differ
		return nil
	}
	change := current.ChangeSince(old)
	if change.Mismatch == "" {
		return nil
	}
	selectsRows := runstate.SelectsRows(source.Set)
	if err := runstate.CheckFileChange(source.Label(), change, selectsRows); err != nil {
		return err
	}
	r.Changes = append(r.Changes, runstate.DescribeFileChange(source.Label(), change))
	r.Warnings.Inexact = append(r.Warnings.Inexact, runstate.SameRowsWarning(source.Label(), change, selectsRows))
	return nil
}
