package runstate

import (
	"errors"
	"fmt"
	"slices"
)

// This file matches the sources of the current mixture with those in a saved state, so that each resumes where
// it stopped. A source's ID is its index in the saved list of all sources that the run has ever had.
//
// r.saved is the saved state, and r.current describes the current sources, in their order in the mixture.

// matchSourceIDs returns the ID that each current source has in the checkpoint. Sources are matched by name if both
// the saved and the current ones are named, and by position otherwise. New sources get the next unused IDs.
func (r *reconciler) matchSourceIDs() (ids []int, err error) {
	if !r.saved.IsMixture() {
		return r.assignIDsForNewMixture()
	}
	savedMixture := r.saved.lastStage().Components // the sources in the mixture when the state was saved
	hadNames := r.saved.Sources[savedMixture[0].ID].Name != ""
	hasNames := r.current.Sources[0].Name != ""
	byName := hadNames && hasNames
	if !byName && len(r.current.Sources) < len(savedMixture) {
		return nil, fmt.Errorf("the state was saved with %d sources, but the current mixture has %d; "+
			"unnamed sources cannot be removed, so keep them and set their weights to 0", len(savedMixture), len(r.current.Sources))
	}
	nextID := len(r.saved.Sources)
	for i, source := range r.current.Sources {
		id := -1 // stays -1 for a new source
		if byName {
			id = slices.IndexFunc(r.saved.Sources, func(s Source) bool { return s.Name == source.Name && s.ReplacedBy == 0 })
		} else if i < len(savedMixture) {
			id = savedMixture[i].ID
		}
		if id < 0 {
			id = nextID
			nextID++
		}
		ids = append(ids, id)
	}
	addsSources := nextID > len(r.saved.Sources)
	lostNames := hadNames && !hasNames
	if addsSources && lostNames { // without names, a new source could be mistaken for an old one
		return nil, errors.New("the state was saved with named sources, but the current sources have no names; " +
			"use the same source names as in the original mixture")
	}
	return ids, nil
}

// assignIDsForNewMixture returns an ID for each current source when a checkpoint for a single dataset is resumed with
// a mixture. The original dataset keeps ID 0, and the others are numbered from 1. For example, if the original is the
// second of three sources, the result is [1, 0, 2].
func (r *reconciler) assignIDsForNewMixture() (ids []int, err error) {
	savedIndex, candidates := r.findSavedDataset()
	// Only named sources may be listed before the saved dataset. Unnamed ones are identified by their position.
	if savedIndex > 0 && r.current.Sources[0].Name == "" {
		return nil, fmt.Errorf("cannot resume: the original dataset is now source %d of the mixture, "+
			"but must be the first source; move that source to the front, and add new sources at the end", savedIndex)
	}
	if candidates > 1 {
		r.warnInexact("the state was saved with a single dataset, and %d sources of the new mixture match its size; "+
			"%s is assumed to be that dataset. If it is not, list the original dataset first to avoid repeating rows",
			candidates, r.current.Sources[savedIndex].label(savedIndex))
	}
	for id := 1; id < len(r.current.Sources); id++ {
		ids = append(ids, id)
	}
	return slices.Insert(ids, savedIndex, 0), nil
}

// findSavedDataset returns the index of the current mixture source that corresponds to the checkpoint's only dataset.
// It looks for equal row counts, settings and files, and falls back to index 0. Without a fingerprint of the files, it
// prefers equal paths. If the match is ambiguous, candidates is the number of matching sources.
func (r *reconciler) findSavedDataset() (index, candidates int) {
	saved := r.saved.Sources[0]
	var alike []int // the indexes of the sources with the same facts, but different files or paths
	for i, source := range r.current.Sources {
		if !slices.Equal(source.Facts, saved.Facts) {
			continue
		}
		if saved.hasSameFiles(source) || !saved.fingerprint.IsKnown() && slices.Equal(source.Paths, saved.Paths) {
			return i, 1
		}
		alike = append(alike, i)
	}
	if len(alike) == 0 {
		return 0, 0
	}
	return alike[0], len(alike)
}
