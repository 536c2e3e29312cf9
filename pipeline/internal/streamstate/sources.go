package streamstate

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/pipeline/internal/runstate"
	"github.com/shardfeed/shardfeed/pipeline/internal/view"
	"github.com/shardfeed/shardfeed/shards"
)

// This file matches the current sources of a run with those in its saved state, and checks what has changed. A
// source's ID is its index in State.Sources. A lane is one of the parallel sequences of rows that a source is
// read in, and a slot is a fixed part of the global batch.

// Source is the saved description of a stream, or of a counted dataset (one whose row count is known) that is
// mixed with streams.
type Source struct {
	Name  string `json:"name,omitempty"`
	Path  string `json:"path"`  // the abbreviated path, used to match a source that has no name
	Facts string `json:"facts"` // the settings as text; only the packing settings may change

	Lanes   int      `json:"lanes,omitempty"`   // the number of lanes of a stream; 0 for a counted dataset
	Listing *listing `json:"listing,omitempty"` // a fingerprint of a stream's files; nil for a counted dataset

	// These fields of a stream were added in format stream/2.
	FullRows    bool `json:"full_rows,omitempty"`    // whether packing may combine several shuffle windows to reduce padding
	FirstLength int  `json:"first_length,omitempty"` // the original packed length, if it has changed
	// Resized has two sizes for each file that was replaced: the one in Listing, and the current one.
	// Files are still assigned to lanes by the first size, so that no file moves to a different lane.
	Resized map[string][2]int64 `json:"resized,omitempty"`

	// These fields were added in format stream/3.
	EarlierLanes []int `json:"earlier_lanes,omitempty"` // the previous numbers of lanes, oldest first
	Repacked     bool  `json:"repacked,omitempty"`      // whether Packing.TooLong has changed

	AutoLanes []int `json:"auto,omitempty"` // the lanes of a counted dataset: see runstate.Data.OrderWith
}

// needsFormat2 reports whether the source needs the format stream/2. A release that ignores the new
// fields would produce different rows.
func (s Source) needsFormat2() bool { return s.FullRows || s.HasChanged() }

// HasChanged reports whether the packing or the lanes of a stream have changed, or a file was replaced.
// A changed transform is not visible here. It is only detected by running the transform.
func (s Source) HasChanged() bool {
	packingChanged := s.FirstLength > 0 || s.Repacked
	return packingChanged || len(s.Resized) > 0 || len(s.EarlierLanes) > 0
}

// AllLanes returns each number of lanes that a stream has had.
func (s Source) AllLanes() []int { return append(slices.Clip(s.EarlierLanes), s.Lanes) }

// firstLength returns the packed length with which a stream began, or 0.
func (s Source) firstLength() int { return cmp.Or(s.FirstLength, s.PackedLength()) }

// PackedLength returns the length of a stream's packed rows, or 0.
func (s Source) PackedLength() int { return runstate.SplitFacts(s.Facts).PackedLength() }

// Rows returns the rows of a dataset, or 0 for a stream.
func (s Source) Rows() int { return runstate.SplitFacts(s.Facts).Rows() }

// add adds a source that is new to the run: its saved description to r.Sources, and its live data to r.Components.
func (r *Run) add(d Data, source view.Source) (err error) {
	added := Source{Name: source.Name, Path: pathOf(source)}
	component := Component{Source: source, ID: len(r.Sources)}
	if s := source.Stream(); s != nil {
		component.Folder = commonFolder(s.Files())
		component.Files = within(component.Folder, s.Files()) // makes the names relative
		added.FullRows = s.Packed() && s.Window == 0
		added.Lanes = d.lanes(source, r.Slots)
		added.Listing = newListing(component.Files, cellsFor(len(d.Sources())))
		added.Listing.Folder = component.Folder
	} else {
		added.AutoLanes = d.countedData(source, r.firstSlots()).ChooseLanes()
	}
	if added.Facts, err = d.facts(source, r.firstSlots(), added.AutoLanes); err != nil {
		return err
	}
	r.Sources = append(r.Sources, added)
	r.Components = append(r.Components, component)
	return nil
}

func pathOf(source view.Source) string { return source.Paths()[0] }

// countedData returns the runstate.Data that orders one counted dataset of the mixture. That order has a
// position for each slot, so the slots are its global batch.
func (d Data) countedData(source view.Source, slots int) runstate.Data {
	return runstate.Data{Set: source.Set, Order: d.Order, Global: slots, World: min(d.World, slots)}
}

// facts returns the text for Source.Facts: a stream's settings, or a counted dataset's row count and a checksum.
func (d Data) facts(source view.Source, slots int, autoLanes []int) (string, error) {
	facts := strings.Join(source.Facts(), ", ")
	if source.Stream() == nil {
		order, err := d.countedData(source, slots).OrderWith(autoLanes)
		return fmt.Sprintf("%d rows in the order %.4x", source.Rows(), sha256.Sum256(fmt.Append(nil, facts, order))), err
	}
	if d.Order == "sequential" {
		facts += ", not shuffled"
	}
	return facts, nil
}

// findSavedIDs returns the ID of the saved source that each current source corresponds to, or -1 if it is new.
func (n *Next) findSavedIDs(d Data, sources []view.Source) []int {
	ids := slices.Repeat([]int{-1}, len(sources))
	// Each rule compares the current source i with the saved source id. Two named sources match only by name.
	sameName := func(i, id int) bool { return sources[i].Name != "" && sources[i].Name == n.Sources[id].Name }
	oneUnnamed := func(i, id int) bool { return sources[i].Name == "" || n.Sources[id].Name == "" }
	samePath := func(i, id int) bool { return oneUnnamed(i, id) && pathOf(sources[i]) == n.Sources[id].Path }
	sameData := func(i, id int) bool { return oneUnnamed(i, id) && n.hasData(d, sources[i], id) }
	samePathAndData := func(i, id int) bool { return samePath(i, id) && sameData(i, id) }
	samePosition := func(i, id int) bool { return i == id && sources[i].Name == "" && n.Sources[id].Name == "" }

	// Apply the rules from the most reliable to the least.
	for _, matches := range []func(i, id int) bool{sameName, samePathAndData, sameData, samePath, samePosition} {
		for i := range sources {
			for id := range n.Sources {
				bothUnmatched := ids[i] < 0 && !slices.Contains(ids, id)
				if bothUnmatched && matches(i, id) {
					ids[i] = id
				}
			}
		}
	}
	return ids
}

// matchSources finds the ID of each current source, checks the known sources, and adds the new ones.
func (n *Next) matchSources(d Data) error {
	sources := d.Sources()
	ids := n.findSavedIDs(d, sources)
	hasMovedUnnamedSource := false
	for i, source := range sources {
		var err error
		if ids[i] < 0 {
			err = n.add(d, source)
		} else {
			err = n.continueSource(d, source, ids[i])
		}
		if err != nil {
			return err
		}
		ids[i] = n.Components[i].ID // a new source has now received its ID
		if source.Name == "" && ids[i] != i {
			hasMovedUnnamedSource = true
		}
	}
	n.Mixed = nil
	if hasMovedUnnamedSource { // otherwise each source's name or index identifies it
		n.Mixed = ids
	}
	return nil
}

// hasData reports whether a source has the files or the rows of a saved one.
func (n *Next) hasData(d Data, source view.Source, id int) bool {
	saved := n.Sources[id]
	if s := source.Stream(); s != nil {
		return saved.Listing != nil && saved.Listing.has(within(commonFolder(s.Files()), s.Files()))
	}
	facts, _ := d.facts(source, n.firstSlots(), saved.AutoLanes) // add or continueSource reports the error later
	return facts == saved.Facts
}

// continueSource checks that a current source can resume as the saved source id, and adds its component.
func (n *Next) continueSource(d Data, source view.Source, id int) error {
	saved := &n.Sources[id]
	saved.Name = cmp.Or(source.Name, saved.Name)
	facts, err := d.facts(source, n.firstSlots(), saved.AutoLanes)
	if err != nil {
		return err
	}
	if err := n.updateFacts(source, saved, facts); err != nil {
		return err
	}
	if path := pathOf(source); path != saved.Path {
		n.Warnings = append(n.Warnings, fmt.Sprintf("the path of a source has changed from %s to %s since the state "+
			"was saved; resuming because the sizes are unchanged", saved.Path, path))
	}
	component := Component{Source: source, ID: id}
	if s := source.Stream(); s != nil {
		component.Folder = saved.Listing.folderOf(s.Files())
		currentFiles := within(component.Folder, s.Files())
		if component.Files, err = n.originalFiles(source, saved, currentFiles); err != nil {
			return err
		}
		n.updateLanes(d, component)
	}
	n.Components = append(n.Components, component)
	return nil
}

// updateFacts returns an error if a source's settings differ from the saved ones. A stream's packed length and
// Packing.TooLong may differ, and are recorded as changes.
func (n *Next) updateFacts(source view.Source, saved *Source, facts string) error {
	if facts == saved.Facts {
		return nil
	}
	savedFacts, currentFacts := runstate.SplitFacts(saved.Facts), runstate.SplitFacts(facts)
	onlyPackingDiffers := savedFacts.DifferInPacking(currentFacts)
	if !onlyPackingDiffers {
		return fault.Optionf("the settings of %s have changed since the state was saved (saved: [%s], current: [%s]); "+
			"restore the original settings. %s", source.Label(), saved.Facts, facts, newSourceAdvice)
	}
	if savedFacts.PackedLength() != currentFacts.PackedLength() {
		n.Changes = append(n.Changes, fmt.Sprintf("the packed length of %s changed from %d to %d",
			source.Label(), savedFacts.PackedLength(), currentFacts.PackedLength()))
		saved.FirstLength = saved.firstLength() // preserve the original length before Facts is replaced
	}
	if savedFacts.DropsLong() != currentFacts.DropsLong() {
		n.Changes = append(n.Changes, fmt.Sprintf("the Packing.TooLong setting of %s has changed", source.Label()))
		saved.Repacked = true
	}
	saved.Facts = facts
	return nil
}

// originalFiles reconstructs a stream's original file list from the current one, so that the files are
// assigned to the same lanes as before. It restores missing files and the original sizes of replaced files,
// and records each newly replaced file as a change. It returns an error if there are new files, or more
// missing files than Options.SkipBad allows.
//
// It modifies files, and updates saved.Resized.
func (n *Next) originalFiles(source view.Source, saved *Source, files []shards.StreamFile) ([]shards.StreamFile, error) {
	const original, lastSeen = 0, 1 // the two sizes in an entry of resized
	resized := map[string][2]int64{}
	maps.Copy(resized, saved.Resized)

	// Undo the replacements that are already known, so that the comparison finds only new ones.
	currentSize := map[string]int64{}
	for i, f := range files {
		currentSize[f.Name] = f.Bytes
		if sizes, ok := resized[f.Name]; ok {
			files[i].Bytes = sizes[original]
		}
	}
	diff := saved.Listing.compare(files)
	if len(diff.others) > 0 { // files were added, or there are too many changes to identify
		return nil, fault.Optionf("the file list of %s has changed: %v; restore the original files, "+
			"or select only those files with a glob pattern. To read new files as well, "+
			"add them to a mixture as a separate source and set Config.AllowChanges", source.Label(), diff)
	}
	if len(diff.removed) > source.Stream().Options.SkipBad {
		return nil, fault.Optionf("the file list of %s has changed: %v; restore the missing files, "+
			"or set Options.SkipBad to resume without them", source.Label(), diff)
	}
	if len(diff.removed) > 0 {
		n.Warnings = append(n.Warnings, fmt.Sprintf("resuming %s without some of its files: %v. "+
			"If a missing file was being read when the state was saved, or the stream must be replayed from the start, "+
			"some rows of other files may be repeated or skipped", source.Label(), difference{removed: diff.removed}))
	}

	// Add the new replacements, and then report each file whose size differs from the last one seen.
	for _, f := range diff.resized {
		// The old size is still the last one seen, so that the next loop reports the change.
		resized[f.name] = [2]int64{original: f.then, lastSeen: f.then}
	}
	for i, f := range files {
		sizes, ok := resized[f.Name]
		if !ok {
			continue
		}
		files[i].Bytes = sizes[original]
		if size := currentSize[f.Name]; size != sizes[lastSeen] {
			n.Changes = append(n.Changes, fmt.Sprintf("in %s, %v", source.Label(), resizedFile{f.Name, sizes[lastSeen], size}))
			resized[f.Name] = [2]int64{original: sizes[original], lastSeen: size}
		}
	}
	saved.Resized = resized
	return diff.withRemoved(files), nil
}

const newSourceAdvice = "To use the new settings, add the source to a mixture under a new name and set " +
	"Config.AllowChanges; the source then restarts from its first row, so rows that were already read are repeated"
