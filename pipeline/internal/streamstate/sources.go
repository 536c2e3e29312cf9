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

// Source is the stored description of a stream, or of a counted data set that is mixed with
// streams.
type Source struct {
	Name  string `json:"name,omitempty"`
	Path  string `json:"path"`  // a short form, for finding a source that has no name
	Facts string `json:"facts"` // its settings, of which only the packing may change

	Lanes   int      `json:"lanes,omitempty"` // of a stream
	Listing *listing `json:"listing,omitempty"`

	// The format stream/1 lacks these fields of a stream.
	FullRows    bool `json:"full_rows,omitempty"`    // see stream.Order
	FirstLength int  `json:"first_length,omitempty"` // of its packed rows, if that has changed
	// Resized has two sizes for each file that was replaced: the one in Listing, and the present one.
	// The deal keeps using the first, so that no file moves to another group.
	Resized map[string][2]int64 `json:"resized,omitempty"`

	// The format stream/2 lacks these.
	EarlierLanes []int `json:"earlier_lanes,omitempty"` // the numbers of lanes that it has had before
	Repacked     bool  `json:"repacked,omitempty"`      // whether what happens to long documents has changed

	AutoLanes []int `json:"auto,omitempty"` // of a data set: see runstate.Data.OrderWith
}

// hasNewRules reports whether the source needs the format stream/2. A release that ignores the new
// fields would give it other rows.
func (s Source) hasNewRules() bool { return s.FullRows || s.HasChanged() }

// HasChanged reports whether the packing or the lanes of a stream have changed, or a file was replaced.
// A new transform doesn't show here, but only when a lane is compared with its bookmarks.
func (s Source) HasChanged() bool {
	return s.FirstLength > 0 || len(s.Resized) > 0 || len(s.EarlierLanes) > 0 || s.Repacked
}

// AllLanes returns each number of lanes that a stream has had.
func (s Source) AllLanes() []int { return append(slices.Clip(s.EarlierLanes), s.Lanes) }

// firstLength returns the packed length with which a stream began, or 0.
func (s Source) firstLength() int { return cmp.Or(s.FirstLength, s.PackedLength()) }

// PackedLength returns the length of a stream's packed rows, or 0.
func (s Source) PackedLength() int { return runstate.SplitFacts(s.Facts).PackedLength() }

// Rows returns the rows of a data set, or 0 for a stream.
func (s Source) Rows() int { return runstate.SplitFacts(s.Facts).Rows() }

// add adds a source that the run hasn't had.
func (r *Run) add(d Data, source view.Source) (err error) {
	added := Source{Name: source.Name, Path: pathOf(source)}
	component := Component{Source: source, ID: len(r.Sources)}
	if s := source.Stream(); s != nil {
		component.Folder = commonFolder(s.Files())
		component.Files = within(component.Folder, s.Files())
		added.FullRows = s.Packed() && s.Window == 0
		added.Lanes = d.lanes(source, r.Slots)
		added.Listing = newListing(component.Files, cellsFor(len(d.Sources())))
		added.Listing.Folder = component.Folder
	} else {
		added.AutoLanes = d.alone(source, r.firstSlots()).ChooseLanes()
	}
	if added.Facts, err = d.facts(source, r.firstSlots(), added.AutoLanes); err != nil {
		return err
	}
	r.Sources = append(r.Sources, added)
	r.Components = append(r.Components, component)
	return nil
}

func pathOf(source view.Source) string { return source.Paths()[0] }

// alone returns the runstate.Data that orders one counted data set of the mixture. That order has a
// position for each slot, so the slots are its global batch.
func (d Data) alone(source view.Source, slots int) runstate.Data {
	return runstate.Data{Set: source.Set, Order: d.Order, Global: slots, World: min(d.World, slots)}
}

// facts returns Source.Facts.
func (d Data) facts(source view.Source, slots int, autoLanes []int) (string, error) {
	facts := strings.Join(source.Facts(), ", ")
	if source.Stream() == nil {
		order, err := d.alone(source, slots).OrderWith(autoLanes)
		return fmt.Sprintf("%d rows in the order %.4x", source.Rows(), sha256.Sum256(fmt.Append(nil, facts, order))), err
	}
	if d.Order == "sequential" {
		facts += ", not shuffled"
	}
	return facts, nil
}

// matchSources finds the ID of each present source, checks the known sources, and adds the new
// ones. It tries these rules in turn: the same name; then, if one of the two has no name, the same
// path and data, the same data, or the same path; and last, if neither has a name, a position in
// the mixture that equals the ID.
func (n *Next) matchSources(d Data) error {
	sources := d.Sources()
	ids := slices.Repeat([]int{-1}, len(sources))
	oneUnnamed := func(i, id int) bool { return sources[i].Name == "" || n.Sources[id].Name == "" }
	samePath := func(i, id int) bool { return oneUnnamed(i, id) && pathOf(sources[i]) == n.Sources[id].Path }
	sameData := func(i, id int) bool { return oneUnnamed(i, id) && n.hasData(d, sources[i], id) }
	for _, same := range []func(i, id int) bool{
		func(i, id int) bool { return sources[i].Name != "" && sources[i].Name == n.Sources[id].Name },
		func(i, id int) bool { return samePath(i, id) && sameData(i, id) },
		sameData,
		samePath,
		func(i, id int) bool { return i == id && sources[i].Name == "" && n.Sources[id].Name == "" },
	} {
		for i := range sources {
			for id := range n.Sources {
				if ids[i] < 0 && !slices.Contains(ids, id) && same(i, id) {
					ids[i] = id
				}
			}
		}
	}
	n.Mixed = nil
	for i, source := range sources {
		var err error
		if ids[i] < 0 {
			err = n.add(d, source)
		} else {
			err = n.keep(d, source, ids[i])
		}
		if err != nil {
			return err
		}
		ids[i] = n.Components[i].ID
		if source.Name == "" && ids[i] != i {
			n.Mixed = ids
		}
	}
	return nil
}

// hasData reports whether a source has the files or the rows of a saved one.
func (n *Next) hasData(d Data, source view.Source, id int) bool {
	saved := n.Sources[id]
	if s := source.Stream(); s != nil {
		return saved.Listing != nil && saved.Listing.has(within(commonFolder(s.Files()), s.Files()))
	}
	facts, _ := d.facts(source, n.firstSlots(), saved.AutoLanes) // add or keep returns the error
	return facts == saved.Facts
}

// keep checks that a present source can go on as the saved source id, and adds its component.
func (n *Next) keep(d Data, source view.Source, id int) error {
	saved := &n.Sources[id]
	saved.Name = cmp.Or(source.Name, saved.Name)
	facts, err := d.facts(source, n.firstSlots(), saved.AutoLanes)
	if err != nil {
		return err
	}
	if err := n.keepFacts(source, saved, facts); err != nil {
		return err
	}
	if path := pathOf(source); path != saved.Path {
		n.Warnings = append(n.Warnings, fmt.Sprintf("the path of a source has changed from %s to %s since the state "+
			"was saved; resuming because the sizes are unchanged", saved.Path, path))
	}
	component := Component{Source: source, ID: id}
	if s := source.Stream(); s != nil {
		component.Folder = saved.Listing.folderOf(s.Files())
		if component.Files, err = n.keepFiles(source, saved, within(component.Folder, s.Files())); err != nil {
			return err
		}
		n.keepLanes(d, component)
	}
	n.Components = append(n.Components, component)
	return nil
}

// keepFacts fails if a source has other facts than before. Only a stream's packed length may change, and
// whether it drops longer documents.
func (n *Next) keepFacts(source view.Source, saved *Source, facts string) error {
	if facts == saved.Facts {
		return nil
	}
	then, now := runstate.SplitFacts(saved.Facts), runstate.SplitFacts(facts)
	if !then.DifferInPacking(now) {
		return fault.Optionf("the settings of %s have changed since the state was saved (saved: [%s], current: [%s]); "+
			"restore the original settings. %s", source.Label(), saved.Facts, facts, asNewSource)
	}
	if then.PackedLength() != now.PackedLength() {
		n.Changes = append(n.Changes, fmt.Sprintf("the packed length of %s changed from %d to %d", source.Label(), then.PackedLength(), now.PackedLength()))
		saved.FirstLength = saved.firstLength()
	}
	if then.DropsLong() != now.DropsLong() {
		n.Changes = append(n.Changes, fmt.Sprintf("the Packing.TooLong setting of %s has changed", source.Label()))
		saved.Repacked = true
	}
	saved.Facts = facts
	return nil
}

// keepFiles returns the files of a stream as the run first dealt them: with the lost ones, and with
// the old sizes of replaced ones. It notes replaced files as changes. It fails if there are new
// files, or more lost ones than Options.SkipBad allows.
func (n *Next) keepFiles(source view.Source, saved *Source, files []shards.StreamFile) ([]shards.StreamFile, error) {
	resized := map[string][2]int64{}
	maps.Copy(resized, saved.Resized)
	present := map[string]int64{}
	for i, f := range files {
		present[f.Name] = f.Bytes
		if sizes, ok := resized[f.Name]; ok {
			files[i].Bytes = sizes[0]
		}
	}
	changed := saved.Listing.compare(files)
	if len(changed.others) > 0 {
		return nil, fault.Optionf("the file list of %s has changed: %v; restore the original files, "+
			"or select only those files with a glob pattern. To read new files as well, "+
			"add them to a mixture as a separate source and set Config.AllowChanges", source.Label(), changed)
	}
	if len(changed.removed) > source.Stream().Options.SkipBad {
		return nil, fault.Optionf("the file list of %s has changed: %v; restore the missing files, "+
			"or set Options.SkipBad to resume without them", source.Label(), changed)
	}
	if len(changed.removed) > 0 {
		n.Warnings = append(n.Warnings, fmt.Sprintf("resuming %s without some of its files: %v. "+
			"If a missing file was being read when the state was saved, or the stream must be replayed from the start, "+
			"some rows of other files may be repeated or skipped", source.Label(), difference{removed: changed.removed}))
	}
	for _, f := range changed.resized {
		resized[f.name] = [2]int64{f.then, f.then}
	}
	for i, f := range files {
		sizes, ok := resized[f.Name]
		if !ok {
			continue
		}
		files[i].Bytes = sizes[0]
		if now := present[f.Name]; now != sizes[1] {
			n.Changes = append(n.Changes, fmt.Sprintf("in %s, %v", source.Label(), resizedFile{f.Name, sizes[1], now}))
			resized[f.Name] = [2]int64{sizes[0], now}
		}
	}
	saved.Resized = resized
	return changed.withRemoved(files), nil
}

const asNewSource = "To use the new settings, add the source to a mixture under a new name and set " +
	"Config.AllowChanges; the source then restarts from its first row, so rows that were already read are repeated"
