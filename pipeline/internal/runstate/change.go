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

// EpochPosition is the position of a run. Between epochs, Position is 0.
type EpochPosition struct{ Epoch, Position int }

// Next is how a run goes on with today's data.
type Next struct {
	State
	Changes  []string // that need the user's consent
	Warnings []string
}

// ErrOther marks an error of Continue that says only that the data or the order differs.
var ErrOther = errors.New("make it as before, or start a new run")

// Continue returns the run state of a run that goes on from a place with some data. It fails if the
// data differs in a way that would repeat or lose rows. It doesn't change c.
func (c State) Continue(data Data, at EpochPosition) (Next, error) {
	m := &change{saved: c, now: New(data), data: data, sources: data.Sources(), at: at}
	var err error
	switch {
	case m.now.Mixes():
		err = m.mixture()
	case c.Mixes():
		err = errors.New("that was a mixture: to go on with one of its sources, make a mixture of that one")
	default:
		err = m.alone()
	}
	return m.Next, err
}

// change compares a saved run state with the one that a new run would have.
type change struct {
	saved, now State
	data       Data
	sources    []view.Source // of data
	at         EpochPosition
	Next
}

func (m *change) note(format string, args ...any) {
	m.Changes = append(m.Changes, fmt.Sprintf(format, args...))
}

func (m *change) warn(format string, args ...any) {
	m.Warnings = append(m.Warnings, fmt.Sprintf(format, args...))
}

// alone continues a run that reads no mixture. Its epochs don't depend on each other.
func (m *change) alone() error {
	then, now := m.saved.Sources[0], m.now.Sources[0]
	m.State = m.now
	if !slices.Equal(then.Facts, now.Facts) {
		if err := m.checkGrowth("the data", then, now, m.at.Position > 0); err != nil {
			return err
		}
		order, err := m.data.orderOf(m.data.Set, m.data.Set.Rows(), nil)
		if err == nil && then.Order.Family != order.Family {
			err = otherOrder("the data", then.Order, order)
		}
		return err
	}
	m.notePaths("the data", then, now)
	lanes := m.saved.last().Parts[0].Lanes
	order, err := m.data.orderOf(m.data.Set, m.data.Set.Rows(), lanes)
	switch {
	case err != nil:
		return err
	case order == then.Order:
		m.Stages = m.saved.Stages
		return nil
	case m.at.Position == 0 && then.Order.differsInLanes(order):
		return nil
	}
	return m.checkOrder("the data", then.Order, order)
}

// mixture continues a run with a mixture. If that has changed, it adds a stage.
func (m *change) mixture() error {
	ids, err := m.match()
	if err != nil {
		return err
	}
	m.State = m.saved.upTo(m.at)
	stage := m.now.last()
	stage.Epoch, stage.Position = m.at.Epoch, m.at.Position
	stage.Parts = slices.Clone(stage.Parts)
	for i, id := range ids {
		stage.Parts[i].ID = id
		if id == len(m.Sources) {
			m.add(i)
			continue
		}
		if err := m.keep(i, id); err != nil {
			return err
		}
		// A nested mixture keeps its saved lanes: its sources may be in mid-epoch, where lanes can't change.
		if m.sources[i].Sources() != nil {
			stage.Parts[i].Lanes = m.saved.latestPart(id).Lanes
		}
	}
	m.noteStage(stage)
	switch {
	case len(m.Changes) == 0:
		m.Stages = m.saved.Stages
		for id, source := range m.saved.Sources {
			m.Sources[id].Grown = source.Grown
		}
		if m.at == (EpochPosition{}) && m.otherBatch() {
			m.State = m.now
		}
	case m.at == (EpochPosition{}):
		m.State = m.now
	default:
		m.Stages = append(m.Stages, stage)
		for i, source := range m.sources {
			m.Sources[ids[i]].Files = listing(source.Set, math.MaxInt)
		}
	}
	if m.at != (EpochPosition{}) && m.otherBatch() {
		m.warn("the global batch has changed, so the lanes of the mixture's sources move, and some rows may come again early")
	}
	return m.checkSlots()
}

// upTo returns a copy of the run state as the run has read it. A run that was set back to before its
// last stage reads as if it had no other.
func (c State) upTo(at EpochPosition) State {
	c = State{slices.Clone(c.Sources), slices.Clone(c.Stages)}
	last := c.last()
	if cmp.Or(cmp.Compare(at.Epoch, last.Epoch), cmp.Compare(at.Position, last.Position)) >= 0 {
		return c
	}
	last.Epoch, last.Position = 0, 0
	c.Stages = []Stage{last}
	for id := range c.Sources {
		c.Sources[id].Grown = nil
	}
	return c
}

// add adds today's source i to the run state.
func (m *change) add(i int) {
	source := m.now.Sources[i]
	m.Sources = append(m.Sources, source)
	for id, old := range m.saved.Sources {
		if old.Files != (Listing{}) && old.Files == source.Files && slices.Equal(old.Paths, source.Paths) && slices.Equal(old.Facts, source.Facts) {
			m.warn("%s looks like %s, but it is new, and begins with its first row: a source goes on only under its old name", source.label(i), old.label(id))
			return
		}
	}
}

// noteStage notes how a stage differs from the last saved one.
func (m *change) noteStage(stage Stage) {
	before := m.saved.last()
	if before.Alone {
		m.note("that was no mixture")
		return
	}
	var kept []int
	for _, part := range stage.Parts {
		if i := before.index(part.ID); i >= 0 {
			kept = append(kept, i)
		} else {
			m.note("%s is added", m.Sources[part.ID].label(part.ID))
		}
	}
	for _, part := range before.Parts {
		if stage.index(part.ID) < 0 {
			m.note("%s is removed", m.Sources[part.ID].label(part.ID))
		}
	}
	if !slices.IsSorted(kept) {
		m.note("the sources are in another order")
	}
	m.Changes = append(m.Changes, before.mix().Changes(stage.mix())...)
}

// index returns the index of a source's part, or -1.
func (s Stage) index(id int) int {
	return slices.IndexFunc(s.Parts, func(p Part) bool { return p.ID == id })
}

func (s Stage) mix() Mix {
	m := Mix{Length: s.Length}
	for _, part := range s.Parts {
		m.Weights = append(m.Weights, part.Weight)
	}
	return m
}

// savedBatch returns the global batch that the saved run's sources stream for, or 0.
func (m *change) savedBatch() int {
	for _, part := range m.saved.last().Parts {
		if batch := m.saved.Sources[part.ID].Order.Global; batch > 0 && part.Weight > 0 {
			return batch
		}
	}
	return 0
}

func (m *change) otherBatch() bool { return m.savedBatch() > 0 && m.savedBatch() != m.data.Global }

// checkSlots fails if the mixture stops or begins to stream. Its slots would lose their counts.
func (m *change) checkSlots() error {
	streams := false
	for _, source := range m.sources {
		streams = streams || source.Weight > 0 && len(source.OrderedSets()) > 0 && strings.HasPrefix(m.data.Order, "streaming")
	}
	if len(m.Stages) > 1 && streams != (m.savedBatch() > 0) {
		return fmt.Errorf("only one of the two mixtures has a source that streams: %w", ErrOther)
	}
	return nil
}
