package streamstate

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/internal/fault"
	"github.com/shardfeed/shardfeed/pipeline/internal/view"
	"github.com/shardfeed/shardfeed/sampler"
)

// Next is how a run goes on.
type Next struct {
	Run
	At       [2]int   // the epoch, and the position in it
	Changes  []string // that the user has to allow
	Warnings []string
}

// Continue returns the run that goes on from a cursor with this state.
func (s State) Continue(d Data, c sampler.Cursor) (Next, error) {
	n := Next{Run: Run{State: s}}
	n.Sources = slices.Clone(s.Sources)
	n.Stages = slices.Clone(s.Stages)
	last := &n.Stages[len(n.Stages)-1]
	if d.Global%s.Slots != 0 || c.Global%s.Slots != 0 {
		return n, fault.Optionf("the global batch was %d, and is %d: a run with streams keeps its lanes, so use a multiple of %d", c.Global, d.Global, s.Slots)
	}
	n.At = [2]int{c.Epoch, c.Step * c.Global}
	if c.Step >= (last.Length+c.Global-1)/c.Global {
		n.At = [2]int{c.Epoch + 1, 0}
	}
	if s.Length == 0 && n.At[0] > 0 {
		return n, fmt.Errorf("it is in epoch %d, and a stream without a length has only epoch 0", n.At[0])
	}
	if slices.Compare(n.At[:], last.From[:]) < 0 {
		return n, fmt.Errorf("it is before row %d of epoch %d, where the run has changed: use a state that was saved before that", last.From[1], last.From[0])
	}
	if err := n.matchSources(d); err != nil {
		return n, err
	}
	return n, n.addStage(d)
}

// matchSources finds the sources of the data among those of the run, and adds the others.
func (n *Next) matchSources(d Data) error {
	sources := d.Sources()
	ids := slices.Repeat([]int{-1}, len(sources))
	oneUnnamed := func(i, id int) bool { return sources[i].Name == "" || n.Sources[id].Name == "" }
	samePath := func(i, id int) bool { return oneUnnamed(i, id) && pathOf(sources[i]) == n.Sources[id].Path }
	sameData := func(i, id int) bool { return oneUnnamed(i, id) && n.hasData(d, sources[i], id) }
	for _, same := range []func(i, id int) bool{ // the surest sign first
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
	}
	return nil
}

// hasData reports whether a source has the files or the rows of a saved one.
func (n *Next) hasData(d Data, source view.Source, id int) bool {
	saved := n.Sources[id]
	if s := source.Stream(); s != nil {
		return saved.Listing != nil && saved.Listing.has(within(commonFolder(s.Files()), s.Files()))
	}
	facts, _ := d.facts(source, n.Slots, saved.AutoLanes) // add or keep returns the error
	return facts == saved.Facts
}

// keep goes on with a source that the run has had.
func (n *Next) keep(d Data, source view.Source, id int) error {
	saved := &n.Sources[id]
	saved.Name = cmp.Or(source.Name, saved.Name)
	facts, err := d.facts(source, n.Slots, saved.AutoLanes)
	if err != nil {
		return err
	}
	if facts != saved.Facts {
		return fmt.Errorf("%s was [%s], and is [%s]: make it as before, or %s", source.Label(), saved.Facts, facts, asNewSource)
	}
	if path := pathOf(source); path != saved.Path {
		n.Warnings = append(n.Warnings, fmt.Sprintf("the position was saved with the source %s, and goes on with %s, which has the same sizes", saved.Path, path))
	}
	part := Part{Source: source, ID: id}
	if s := source.Stream(); s != nil {
		part.Folder = saved.Listing.folderOf(s.Files())
		files := within(part.Folder, s.Files())
		changed := saved.Listing.compare(files)
		if len(changed.others) > 0 {
			return fmt.Errorf("the listing of %s has changed: %v: restore the old files, or name only them with a pattern. To read other files too, %s", source.Label(), changed, asNewSource)
		}
		if len(changed.removed) > s.Options.SkipBad {
			return fault.Optionf("the listing of %s has changed: %v: restore the files, or go on without them by setting Options.SkipBad", source.Label(), changed)
		}
		if len(changed.removed) > 0 {
			n.Warnings = append(n.Warnings, fmt.Sprintf("%s goes on without some files: %v. If one of them is in a lane's current window, or a lane is replayed, some rows of other files may come twice or be left out", source.Label(), changed))
		}
		if lanes := min(s.Lanes, len(s.Files())); lanes != 0 && lanes != saved.Lanes {
			n.Warnings = append(n.Warnings, fmt.Sprintf("%s keeps the %d lanes of the saved run, in place of %d", source.Label(), saved.Lanes, s.Lanes))
		}
		part.Files = changed.withRemoved(files)
	}
	n.Parts = append(n.Parts, part)
	return nil
}

const asNewSource = "give a mixture a source with a new name, and set Config.AllowChanges"

// addStage begins a stage if the weights or the length have changed.
func (n *Next) addStage(d Data) error {
	last, next := n.Stages[len(n.Stages)-1], n.stage(d)
	weights := append(slices.Clip(last.Weights), make([]int, len(next.Weights)-len(last.Weights))...)
	if !slices.Equal(weights, next.Weights) {
		n.Changes = append(n.Changes, fmt.Sprintf("the weights were %s, and are %s", n.shares(weights), n.shares(next.Weights)))
	}
	if n.Length != d.length() {
		n.Changes = append(n.Changes, fmt.Sprintf("the length of an epoch was %s, and is %s", lengthText(n.Length), lengthText(d.length())))
	}
	if n.Changes == nil && next.Length == last.Length {
		return nil
	}
	if d.length() == 0 && n.At[0] > 0 {
		return errors.New("it is beyond epoch 0, which is the only one of a stream without a length: keep a length")
	}
	n.Length = d.length()
	last.To = n.At
	if n.At[1] >= next.Length {
		n.At = [2]int{n.At[0] + 1, 0}
	}
	next.From = n.At
	n.Stages = n.Stages[:len(n.Stages)-1]
	if last.To != last.From {
		n.Stages = append(n.Stages, last)
	}
	n.Stages = append(n.Stages, next)
	return nil
}

func lengthText(length int) string {
	if length == 0 {
		return "endless"
	}
	return fmt.Sprint(length)
}

// shares describes the weights of the sources.
func (n *Next) shares(weights []int) (all []string) {
	sum := 0
	for _, weight := range weights {
		sum += weight
	}
	for id, weight := range weights {
		if weight > 0 {
			all = append(all, fmt.Sprintf("%s: %.3g", cmp.Or(n.Sources[id].Name, fmt.Sprint(id)), float64(weight)/float64(sum)))
		}
	}
	return all
}
