package streamstate

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine/runstate"
	"github.com/shardfeed/shardfeed/internal/engine/view"
)

// This file matches the current sources of a run with those in its checkpoint and checks what has changed. A source's
// ID is its index in the saved list of all sources that the run has ever had. In a ResumedRun, that list is r.Sources,
// and r.Components collects the current sources.

// matchSources pairs each data source in cfg with its entry in the checkpoint and checks that it can resume. Sources
// without an entry are added to the run.
func (r *ResumedRun) matchSources(cfg RunConfig) error {
	sources := cfg.Sources()
	ids := r.findSavedIDs(cfg, sources)
	hasMovedUnnamedSource := false
	for i, source := range sources {
		var err error
		if isNew := ids[i] < 0; isNew {
			err = r.addSource(cfg, source)
		} else {
			err = r.resumeSource(cfg, source, ids[i])
		}
		if err != nil {
			return err
		}
		ids[i] = r.Components[i].ID // a new source has now received its ID
		if source.Name == "" && ids[i] != i {
			hasMovedUnnamedSource = true
		}
	}
	// A source's name or index normally identifies it. If neither does, r.MixtureIDs must list the IDs in mixture
	// order.
	r.MixtureIDs = nil
	if hasMovedUnnamedSource {
		r.MixtureIDs = ids
	}
	return nil
}

// findSavedIDs returns, for each of sources, the ID of the matching source in the checkpoint, or -1 if it is new.
func (r *ResumedRun) findSavedIDs(cfg RunConfig, sources []view.Source) []int {
	ids := slices.Repeat([]int{-1}, len(sources))
	// Each rule compares the current source i with the saved source id. Two named sources match only by name.
	sameName := func(i, id int) bool { return sources[i].Name != "" && sources[i].Name == r.Sources[id].Name }
	oneUnnamed := func(i, id int) bool { return sources[i].Name == "" || r.Sources[id].Name == "" }
	samePath := func(i, id int) bool { return oneUnnamed(i, id) && pathOf(sources[i]) == r.Sources[id].Path }
	sameData := func(i, id int) bool { return oneUnnamed(i, id) && r.hasSameData(cfg, sources[i], id) }
	samePathAndData := func(i, id int) bool { return samePath(i, id) && sameData(i, id) }
	samePosition := func(i, id int) bool { return i == id && sources[i].Name == "" && r.Sources[id].Name == "" }

	// Apply the rules from the most reliable to the least.
	for _, matches := range []func(i, id int) bool{sameName, samePathAndData, sameData, samePath, samePosition} {
		for i := range sources {
			for id := range r.Sources {
				bothUnmatched := ids[i] < 0 && !slices.Contains(ids, id)
				if bothUnmatched && matches(i, id) {
					ids[i] = id
				}
			}
		}
	}
	return ids
}

// hasSameData reports whether source appears to hold the same data as the checkpointed source with the given ID.
// Besides their fingerprints, streams are compared by file names and sizes, and other datasets by row count and
// settings.
func (r *ResumedRun) hasSameData(cfg RunConfig, source view.Source, id int) bool {
	saved := r.Sources[id]
	if saved.fingerprint.Mismatch(source.Fingerprint().Source) != "" {
		return false
	}
	if s := source.Stream(); s != nil {
		return saved.Digest != nil && saved.Digest.matches(makeNamesRelative(commonFolder(s.Files()), s.Files()))
	}
	properties, _ := cfg.describeSource(source, r.initialSlots(), saved.AutoLanes, saved.Properties) // addSource or resumeSource reports the error later
	return properties == saved.Properties
}

// resumeSource checks that source is compatible with the checkpointed source with the given ID, and appends it to
// r.Components.
func (r *ResumedRun) resumeSource(cfg RunConfig, source view.Source, id int) error {
	saved := &r.Sources[id]
	saved.Name = cmp.Or(source.Name, saved.Name)
	properties, err := cfg.describeSource(source, r.initialSlots(), saved.AutoLanes, saved.Properties)
	if err != nil {
		return err
	}
	if err := r.updateProperties(source, saved, properties); err != nil {
		return err
	}
	if path := pathOf(source); path != saved.Path && !saved.fingerprint.IsKnown() {
		r.Warnings.Notes = append(r.Warnings.Notes, fmt.Sprintf("the path of a source has changed from %s to %s since the state "+
			"was saved; resuming on the assumption that the data was moved", saved.Path, path))
	}
	component := Component{Source: source, ID: id}
	if s := source.Stream(); s != nil {
		component.Folder = saved.Digest.baseDirectory(s.Files())
		currentFiles := makeNamesRelative(component.Folder, s.Files())
		if component.Files, err = r.originalFiles(source, saved, currentFiles); err != nil {
			return err
		}
		r.updateLanes(cfg, component)
	}
	r.Components = append(r.Components, component)
	return r.updateFingerprint(source, saved)
}

// updateProperties compares source's current settings, serialized in properties, with its checkpoint entry. Changes to
// the packed length or to the handling of overlong documents are allowed and recorded in saved. Any other change is an
// error.
func (r *ResumedRun) updateProperties(source view.Source, saved *Source, properties string) error {
	if properties == saved.Properties {
		return nil
	}
	old, current := runstate.SplitFacts(saved.Properties), runstate.SplitFacts(properties)
	onlyPackingDiffers := old.EqualExceptPacking(current)
	if !onlyPackingDiffers {
		return fault.Optionf("the settings of %s have changed since the state was saved (saved: [%s], current: [%s]); "+
			"restore the original settings. %s", source.Label(), saved.Properties, properties, newSourceAdvice)
	}
	if old.PackedLength() != current.PackedLength() {
		r.Changes = append(r.Changes, fmt.Sprintf("the packed length of %s changed from %d to %d",
			source.Label(), old.PackedLength(), current.PackedLength()))
		if saved.FirstLength == 0 { // this is the first change, so the saved length is the original one
			saved.FirstLength = old.PackedLength()
		}
	}
	if old.DropsLong() != current.DropsLong() {
		r.Changes = append(r.Changes, fmt.Sprintf("the Packing.TooLong setting of %s has changed", source.Label()))
		saved.Repacked = true
	}
	saved.Properties = properties
	return nil
}

const newSourceAdvice = "To use the new settings, add the source to a mixture under a new name and set " +
	"Config.AllowChanges; the source then restarts from its first row, so rows that were already read are repeated"
