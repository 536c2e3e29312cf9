package runstate

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/pipeline/internal/view"
)

// EpochPosition is how far a run is: an epoch, and the number of its samples that all ranks
// together have had. The end of an epoch is given as position 0 of the next one.
type EpochPosition struct{ Epoch, Position int }

// Next is the result of [State.Continue].
type Next struct {
	State
	Changes  []string // descriptions of the differences that need Config.AllowChanges
	Warnings []string
}

// ErrOther marks an error of Continue that says only that the data or the order differs.
var ErrOther = errors.New("restore the original dataset and options, or start a new run")

// Continue returns the state with which a saved run goes on from a position, with the present data.
// It fails if the data differs in a way that would repeat or lose rows. It doesn't change s.
func (s State) Continue(data Data, at EpochPosition) (Next, error) {
	c := &comparison{saved: s, now: New(data), data: data, sources: data.Sources(), at: at}
	var err error
	switch {
	case c.now.Mixes():
		err = c.mixture()
	case s.Mixes():
		err = errors.New("the state was saved with a mixture, but the current dataset is not a mixture; " +
			"to resume with a single source, create a mixture that contains only that source")
	default:
		err = c.alone()
	}
	return c.Next, err
}

// comparison is the work of one call of Continue.
type comparison struct {
	saved   State
	now     State // that a new run would have; its sources are indexed as in data, not by saved IDs
	data    Data
	sources []view.Source // of data
	at      EpochPosition
	Next    // the result so far
}

// note records a change that the user has to allow.
func (c *comparison) note(format string, args ...any) {
	c.Changes = append(c.Changes, fmt.Sprintf(format, args...))
}

func (c *comparison) warn(format string, args ...any) {
	c.Warnings = append(c.Warnings, fmt.Sprintf(format, args...))
}

// alone continues a run that reads no mixture. Its epochs don't depend on each other, so it needs
// no history. It keeps the saved lanes, except between epochs if the data has grown or the order
// must change its lanes, as for another global batch.
func (c *comparison) alone() error {
	then, now := c.saved.Sources[0], c.now.Sources[0]
	c.State = c.now
	if !slices.Equal(then.Facts, now.Facts) {
		if err := c.checkGrowth("the dataset", then, now, c.at.Position > 0); err != nil {
			return err
		}
		order, err := c.data.orderOf(c.data.Set, c.data.Set.Rows(), nil)
		if err == nil && then.Order.Family != order.Family {
			err = otherOrder("the dataset", then.Order, order)
		}
		return err
	}
	c.notePaths("the dataset", then, now)
	lanes := c.saved.last().Components[0].Lanes
	order, err := c.data.orderOf(c.data.Set, c.data.Set.Rows(), lanes)
	switch {
	case err != nil:
		return err
	case order == then.Order:
		c.Stages = c.saved.Stages
		return nil
	case c.at.Position == 0 && then.Order.differsInLanes(order):
		return nil
	}
	return c.checkOrder("the dataset", then.Order, order)
}

// mixture continues a run with a mixture. If that has changed, it adds a stage.
func (c *comparison) mixture() error {
	ids, err := c.match()
	if err != nil {
		return err
	}
	c.State = c.saved.upTo(c.at)
	stage := c.now.last()
	stage.Epoch, stage.Position = c.at.Epoch, c.at.Position
	stage.Components = slices.Clone(stage.Components)
	for i, id := range ids {
		stage.Components[i].ID = id
		if id == len(c.Sources) {
			c.add(i)
			continue
		}
		if err := c.keep(i, id); err != nil {
			return err
		}
		// A nested mixture keeps its saved lanes: its sources may be in mid-epoch, and lanes can't change then.
		if c.sources[i].Sources() != nil {
			stage.Components[i].Lanes = c.saved.latestComponent(id).Lanes
		}
	}
	c.noteStage(stage)
	atStart := c.at == EpochPosition{}
	switch {
	case len(c.Changes) == 0:
		c.Stages = c.saved.Stages
		for id, source := range c.saved.Sources {
			c.Sources[id].Grown = source.Grown
		}
		if atStart && c.otherBatch() {
			c.State = c.now
		}
	case atStart: // nothing was read, so there is no history to keep
		c.State = c.now
	default:
		c.Stages = append(c.Stages, stage)
		for i, source := range c.sources {
			c.Sources[ids[i]].Files = listing(source.Set, math.MaxInt)
		}
	}
	if !atStart && c.otherBatch() {
		c.warn("the global batch size has changed, which changes the order in which the mixture's sources are " +
			"streamed; some rows may be repeated before all rows have been read")
	}
	return c.checkSlots()
}

// upTo returns a copy of the state for a run at a position. A program may have set the position
// back to before the last stage. The run then reads what a new run with the last stage's mixture
// would, so the copy has only that stage.
func (s State) upTo(at EpochPosition) State {
	s = State{slices.Clone(s.Sources), slices.Clone(s.Stages)}
	last := s.last()
	if cmp.Or(cmp.Compare(at.Epoch, last.Epoch), cmp.Compare(at.Position, last.Position)) >= 0 {
		return s
	}
	last.Epoch, last.Position = 0, 0
	s.Stages = []Stage{last}
	for id := range s.Sources {
		s.Sources[id].Grown = nil
	}
	return s
}

// add adds the present source i as a new source. It warns if that looks like an old one under a new
// name.
func (c *comparison) add(i int) {
	source := c.now.Sources[i]
	c.Sources = append(c.Sources, source)
	for id, old := range c.saved.Sources {
		if old.Files != (Listing{}) && old.Files == source.Files && slices.Equal(old.Paths, source.Paths) && slices.Equal(old.Facts, source.Facts) {
			c.warn("%s appears to contain the same data as %s in the saved state, "+
				"but is treated as a new source and starts from its first row; to resume the source, use its original name",
				source.label(i), old.label(id))
			return
		}
	}
}

// noteStage notes how a stage differs from the last saved one.
func (c *comparison) noteStage(stage Stage) {
	before := c.saved.last()
	if before.Alone {
		c.note("the dataset has changed from a single source to a mixture")
		return
	}
	var kept []int
	for _, component := range stage.Components {
		if i := before.index(component.ID); i >= 0 {
			kept = append(kept, i)
		} else {
			c.note("%s was added to the mixture", c.Sources[component.ID].label(component.ID))
		}
	}
	for _, component := range before.Components {
		if stage.index(component.ID) < 0 {
			c.note("%s was removed from the mixture", c.Sources[component.ID].label(component.ID))
		}
	}
	if !slices.IsSorted(kept) {
		c.note("the order of the sources has changed")
	}
	c.Changes = append(c.Changes, before.mix().Changes(stage.mix())...)
}

// index returns the index of a source's component, or -1.
func (s Stage) index(id int) int {
	return slices.IndexFunc(s.Components, func(p Component) bool { return p.ID == id })
}

func (s Stage) mix() Mix {
	m := Mix{Length: s.Length}
	for _, component := range s.Components {
		m.Weights = append(m.Weights, component.Weight)
	}
	return m
}

// savedBatch returns the global batch size that the saved run's streaming orders were built for. It
// returns 0 if the run reads no source in a streaming order.
func (c *comparison) savedBatch() int {
	for _, component := range c.saved.last().Components {
		if batch := c.saved.Sources[component.ID].Order.Global; batch > 0 && component.Weight > 0 {
			return batch
		}
	}
	return 0
}

func (c *comparison) otherBatch() bool { return c.savedBatch() > 0 && c.savedBatch() != c.data.Global }

// checkSlots fails if a run with several stages gains its first source in a streaming order, or
// loses its last. With such a source each slot of the global batch mixes by itself, and without one
// the epoch mixes as a whole. sampler.Staged uses one way for all stages, so it would miscount the
// earlier ones.
func (c *comparison) checkSlots() error {
	streams := false
	for _, source := range c.sources {
		streams = streams || source.Weight > 0 && len(source.OrderedSets()) > 0 && strings.HasPrefix(c.data.Order, "streaming")
	}
	if len(c.Stages) > 1 && streams != (c.savedBatch() > 0) {
		return fmt.Errorf("cannot resume because either the saved or the current mixture uses a streaming order, "+
			"but the other does not; %w", ErrOther)
	}
	return nil
}
