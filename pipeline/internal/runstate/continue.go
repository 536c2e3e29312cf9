package runstate

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/pipeline/internal/view"
)

// This file compares the saved state of a run with the current dataset, and builds the state to resume with.
//
// A mixture draws rows from several sources by weight. Its history is a list of stages: periods with fixed
// sources, weights and epoch length. A component is one source's entry in a stage, and a source's facts
// describe its rows. In a streaming order, a source is read as several parallel sequences of shards, called
// lanes.
//
// A source has two numbers. In this file, i is its index in the current mixture, and id is its index in
// State.Sources, which lists every source that the run has ever had. If the mixture [web, code] becomes
// [code, math], then code has i 0 and id 1, and math has i 1 and id 2.

// EpochPosition is a position in a run: an epoch, and the number of its samples that all ranks together have
// consumed. The end of an epoch is represented as position 0 of the next one.
type EpochPosition struct{ Epoch, Position int }

// Next is the result of [State.Continue].
type Next struct {
	State
	Changes  []string // descriptions of the differences that need Config.AllowChanges
	Warnings []string
}

// ErrOther is wrapped by the errors of Continue that report different data or a different order, and have no
// more specific advice.
var ErrOther = errors.New("the saved state cannot be used with this configuration, so restore the original dataset and options, or start a new run")

// Continue returns the state with which a saved run resumes at the given position, with the current data.
// It fails if the data differs in a way that would repeat or lose rows. It doesn't change s.
func (s State) Continue(data Data, at EpochPosition) (Next, error) {
	c := &comparison{saved: s, now: New(data), data: data, sources: data.Sources(), at: at}
	var err error
	switch {
	case c.now.Mixes():
		err = c.continueMixture()
	case s.Mixes():
		err = errors.New("the state was saved with a mixture, but the current dataset is not a mixture; " +
			"to resume with a single source, create a mixture that contains only that source")
	default:
		err = c.continueSingle()
	}
	return c.Next, err
}

// comparison holds the inputs and the result of one call of Continue.
type comparison struct {
	saved   State
	now     State // the state that a new run would have; its sources are indexed as in data, not by saved IDs
	data    Data
	sources []view.Source // the result of data.Sources
	at      EpochPosition
	Next    // the result so far, which provides c.State, c.Sources, c.Stages, c.Changes and c.Warnings
}

// note records a change that the user has to allow.
func (c *comparison) note(format string, args ...any) {
	c.Changes = append(c.Changes, fmt.Sprintf(format, args...))
}

func (c *comparison) warn(format string, args ...any) {
	c.Warnings = append(c.Warnings, fmt.Sprintf(format, args...))
}

// continueSingle resumes a run over a single dataset. Its epochs are independent, so it needs no history. It
// keeps the saved number of lanes if it can. New lanes are chosen only between epochs, if the dataset has
// grown or an option such as the global batch size requires it.
func (c *comparison) continueSingle() error {
	saved, now := c.saved.Sources[0], c.now.Sources[0]
	// The result has newly chosen lanes, unless the saved ones are restored below.
	c.State = c.now
	if !slices.Equal(saved.Facts, now.Facts) { // acceptable only if rows were appended
		midEpoch := c.at.Position > 0
		if err := c.checkGrowth("the dataset", saved, now, midEpoch); err != nil {
			return err
		}
		// The larger dataset has a new sampling order, but it must be of the same kind.
		order, err := c.data.describeOrder(c.data.Set, c.data.Set.Rows(), nil)
		if err == nil && saved.Order.Family != order.Family {
			err = orderChangedError("the dataset", saved.Order, order)
		}
		return err
	}
	c.warnIfMoved("the dataset", saved, now)
	// Rebuild the sampling order with the saved lanes, and compare it with the saved order.
	lanes := c.saved.last().Components[0].Lanes
	order, err := c.data.describeOrder(c.data.Set, c.data.Set.Rows(), lanes)
	switch {
	case err != nil:
		return err
	case order == saved.Order: // keep the saved lanes
		c.Stages = c.saved.Stages
		return nil
	case c.at.Position == 0 && saved.Order.equalExceptLanes(order): // use the new lanes
		return nil
	}
	// The order has changed in mid-epoch, or in more than its lanes. checkOrder chooses the error.
	return c.checkOrder("the dataset", saved.Order, order)
}

// continueMixture resumes a run with a mixture. If the mixture has changed, it adds a stage.
func (c *comparison) continueMixture() error {
	ids, err := c.matchSourceIDs()
	if err != nil {
		return err
	}
	c.State = c.saved.upTo(c.at) // a copy, without the history if the run was rewound to before its last stage
	// Describe the current mixture as a stage that begins here. It is added only if something has changed.
	stage := c.now.last()
	stage.Epoch, stage.Position = c.at.Epoch, c.at.Position
	stage.Components = slices.Clone(stage.Components)
	for i, id := range ids {
		stage.Components[i].ID = id
		if id == len(c.Sources) { // the next unused ID, so the source is new
			c.add(i) // appends to c.Sources
			continue
		}
		if err := c.continueSource(i, id); err != nil {
			return err
		}
		// A nested mixture keeps its saved lanes: its sources may be in mid-epoch, and lanes can't change then.
		isNestedMixture := c.sources[i].Sources() != nil
		if isNestedMixture {
			stage.Components[i].Lanes = c.saved.latestComponent(id).Lanes
		}
	}
	c.noteStageChanges(stage)   // adds to c.Changes
	c.updateHistory(stage, ids) // appends the stage, or starts over, if c.Changes is not empty
	hasStarted := c.at != EpochPosition{}
	if hasStarted && c.batchSizeChanged() {
		c.warn("the global batch size has changed, which changes the order in which the mixture's sources are " +
			"streamed; some rows may be repeated before all rows have been read")
	}
	return c.checkStreaming()
}

// updateHistory decides which stages the resumed run has. stage describes the current mixture, and ids has the
// ID of each of its sources.
func (c *comparison) updateHistory(stage Stage, ids []int) {
	atStart := c.at == EpochPosition{}
	hasChanged := len(c.Changes) > 0
	switch {
	case atStart && (hasChanged || c.batchSizeChanged()):
		// Nothing was read, so start over as a new run, with newly chosen lanes.
		c.State = c.now
	case hasChanged:
		c.Stages = append(c.Stages, stage)
		for i, source := range c.sources { // fingerprint all files, for later resumes to compare with
			c.Sources[ids[i]].Files = listing(source.Set, math.MaxInt)
		}
	default:
		// Nothing has changed, so the saved history is still valid. Restore it, in case it was dropped from
		// c.State because the run was rewound.
		c.Stages = c.saved.Stages
		for id, source := range c.saved.Sources {
			c.Sources[id].Grown = source.Grown
		}
	}
}

// upTo returns a copy of the state for a run at the given position. A program can rewind a run by lowering its
// saved position. If that lies before the last stage, the history is dropped: the copy describes a run that has
// used the last stage's mixture from the start.
func (s State) upTo(at EpochPosition) State {
	s = State{slices.Clone(s.Sources), slices.Clone(s.Stages)}
	last := s.last()
	hasReachedLast := at.Epoch > last.Epoch || (at.Epoch == last.Epoch && at.Position >= last.Position)
	if hasReachedLast {
		return s
	}
	last.Epoch, last.Position = 0, 0
	s.Stages = []Stage{last}
	for id := range s.Sources {
		s.Sources[id].Grown = nil
	}
	return s
}

// add adds the current source i as a new source. It warns if the source looks like a saved one that was renamed.
func (c *comparison) add(i int) {
	source := c.now.Sources[i]
	c.Sources = append(c.Sources, source)
	for id, old := range c.saved.Sources {
		sameFiles := old.Files != (Listing{}) && old.Files == source.Files
		sameDescription := slices.Equal(old.Paths, source.Paths) && slices.Equal(old.Facts, source.Facts)
		if sameFiles && sameDescription {
			c.warn("%s appears to contain the same data as %s in the saved state, "+
				"but is treated as a new source and starts from its first row; to resume the source, use its original name",
				source.label(i), old.label(id))
			return
		}
	}
}

// noteStageChanges notes how a stage differs from the last saved one.
func (c *comparison) noteStageChanges(stage Stage) {
	before := c.saved.last()
	if before.Alone {
		c.note("the dataset has changed from a single source to a mixture")
		return
	}
	var kept []int // the old indexes of the sources that remain, in their new order
	for _, component := range stage.Components {
		if oldIndex := before.index(component.ID); oldIndex >= 0 {
			kept = append(kept, oldIndex)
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

// mix returns the weights and the epoch length of the stage.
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

// batchSizeChanged reports whether the saved run streams, and used a different global batch size.
func (c *comparison) batchSizeChanged() bool {
	return c.savedBatch() > 0 && c.savedBatch() != c.data.Global
}

// checkStreaming returns an error if a run with several stages starts or stops using a streaming order.
// Streaming mixtures draw from their sources by a different algorithm. sampler.Staged applies one algorithm to
// all stages, so it would miscount the rows of the earlier ones.
func (c *comparison) checkStreaming() error {
	usesOrder := func(source view.Source) bool { return source.Weight > 0 && len(source.OrderedSets()) > 0 }
	isStreaming := strings.HasPrefix(c.data.Order, "streaming") && slices.ContainsFunc(c.sources, usesOrder)
	wasStreaming := c.savedBatch() > 0
	if len(c.Stages) > 1 && isStreaming != wasStreaming {
		return fmt.Errorf("cannot switch a mixture's sampling order to or from \"streaming\" when resuming; %w", ErrOther)
	}
	return nil
}
