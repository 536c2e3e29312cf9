package streamstate

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/pipeline/internal/runstate"
	"github.com/shardfeed/shardfeed/sampler"
)

// Next is the result of [State.Continue].
type Next struct {
	Run
	At       runstate.EpochPosition // its Position is the next step times the new global batch
	Changes  []string               // descriptions of the differences that need Config.AllowChanges
	Warnings []string

	restarts []int // the IDs of the streams that get other lanes
}

// Continue returns the run that goes on from a cursor with the present data. s is the state of that
// cursor, and doesn't change.
func (s State) Continue(d Data, c sampler.Cursor) (Next, error) {
	n := Next{Run: Run{State: s}}
	n.Sources = slices.Clone(s.Sources)
	n.Stages = slices.Clone(s.Stages)
	at, err := s.position(c)
	if err != nil {
		return n, err
	}
	if err := n.matchSources(d); err != nil {
		return n, err
	}
	next := n.stage(d)
	n.Changes = append(n.Changes, n.mix(n.last(), n.Length).Changes(n.mix(next, d.length()))...)
	n.renumber(d, &next, len(s.Sources))
	n.Slots *= max(1, next.Split)
	changed := n.Length != d.length() || !slices.Equal(n.weights(n.last()), next.Weights)
	if d.length() == 0 && at[0] > 0 {
		return n, errors.New("the saved state is past epoch 0, but a stream without an epoch length has only one " +
			"epoch; set an epoch length")
	}
	n.Length = d.length()
	at = n.goOn(d, c.Tail, next, at, changed)
	n.At = runstate.EpochPosition{Epoch: at[0], Position: n.last().Step(d.Global, at) * d.Global}
	return n, nil
}

// position returns the epoch of a cursor with this state, and the number of its rows before the
// cursor's step. After the last step, that is position 0 of the next epoch.
func (s State) position(c sampler.Cursor) ([2]int, error) {
	last := s.last()
	at := last.Position(cmp.Or(last.Global, c.Global), c.Epoch, c.Step)
	suits := c.Global == last.Global || last.Global == 0 && c.Global%s.Slots == 0
	switch {
	case !suits && c.Step > 0:
		return at, fault.OtherBatchf("the global batch size %d in the saved state is not the value that it was saved "+
			"with; do not edit this field, even to resume with a different batch size", c.Global)
	case s.Length == 0 && at[0] > 0:
		return at, fmt.Errorf("the saved state is in epoch %d, but a stream without an epoch length only has epoch 0", at[0])
	case slices.Compare(at[:], last.From[:]) < 0:
		return at, fmt.Errorf("cannot resume before row %d of epoch %d, where the run's configuration changed; "+
			"load a state that was saved before the change", last.From[1], last.From[0])
	}
	return at, nil
}

// mix returns the weights of a stage for a comparison. length is the State.Length that goes with
// it.
func (s State) mix(stage sampler.EndlessStage, length int) runstate.Mix {
	m := runstate.Mix{Weights: s.weights(stage), Length: cmp.Or(length, -1)}
	for id, source := range s.Sources {
		m.Names = append(m.Names, cmp.Or(source.Name, fmt.Sprint(id)))
	}
	return m
}

// weights returns the weights of a stage, with 0 for the sources that came later.
func (s State) weights(stage sampler.EndlessStage) []int {
	return append(slices.Clip(stage.Weights), make([]int, len(s.Sources)-len(stage.Weights))...)
}

// goOn ends the last stage at a position and appends next, unless the last stage also suits the
// present data and global batch. changed says that the weights or the length differ. It returns the
// position of the next step.
func (n *Next) goOn(d Data, tail sampler.Tail, next sampler.EndlessStage, at [2]int, changed bool) [2]int {
	last := n.last()
	changed = changed || next.Length != last.Length || next.Renumbers()
	if !changed && last.Global == d.Global && d.firstRow(tail, at[1]) == at[1] {
		return at
	}
	if last.Global > 0 && last.From == at && !last.Renumbers() && len(n.Stages) > 1 && n.Stages[len(n.Stages)-2].To[0] == at[0] {
		// The last stage was added for a global batch with which no step was taken. Undo it.
		n.Stages = n.Stages[:len(n.Stages)-1]
		before := &n.Stages[len(n.Stages)-1]
		at, before.To = before.To, [2]int{}
		return n.goOn(d, tail, next, at, !slices.Equal(n.weights(*before), next.Weights))
	}
	end := next.Length // of the rows that are read in an epoch
	if tail == sampler.Drop && last.Global == 0 {
		end -= next.Length % d.Global % max(1, d.World)
	}
	next.From = at
	if d.Global%n.Slots != 0 || at[1]%d.Global != 0 && (at[1] < end || next.Split > 1) {
		next.Global = d.Global
		next.From[1] = d.firstRow(tail, at[1])
	}
	if !changed && last.Global == 0 && next.Global == 0 {
		return at
	}
	if next.From[1] >= next.Length {
		next.From = [2]int{at[0] + 1, 0}
	}
	last.To = at
	n.Stages = n.Stages[:len(n.Stages)-1]
	if last.To != last.From || last.Renumbers() { // an empty stage is dropped
		n.Stages = append(n.Stages, last)
	}
	n.Stages = append(n.Stages, next)
	return next.From
}

// firstRow returns the position at which a stage with a new global batch begins. If the last step
// of an epoch may be dropped or is split into batches, it must have the same size in all epochs. So
// the position is then rounded up to a whole step. That skips no row of a lane: it only ends this
// epoch earlier.
func (d Data) firstRow(tail sampler.Tail, position int) int {
	keepsLastStep := d.DropLast || d.Accumulates || tail == sampler.Drop
	if d.Set.Endless() || !keepsLastStep {
		return position
	}
	return (position + d.Global - 1) / d.Global * d.Global
}
