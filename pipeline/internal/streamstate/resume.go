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

// This file resumes a run that has streams from a cursor (its saved position).
//
// The history of a run is a list of stages: periods with fixed weights and epoch length. A change ends the
// last stage and starts a new one. A position is a pair {epoch, rows consumed in that epoch}.
//
// The global batch is divided into a fixed number of slots. Normally, a step takes the same number of rows
// from each slot. Such a stage suits any batch size that is a multiple of the number of slots, and its Global
// is 0. Otherwise the stage is tied to one batch size, which it stores in Global.
//
// A stage records the positions at which it began (From) and ended (To). It renumbers if it changes the number
// of slots or restarts the row numbers of a stream, which happens when the stream's number of lanes changes.

// Next is the result of [State.Continue].
type Next struct {
	Run
	At       runstate.EpochPosition // where to resume; Position is the next step times the new global batch size
	Changes  []string               // descriptions of the differences that need Config.AllowChanges
	Warnings []string

	restarts []int // the IDs of the streams whose number of lanes (parallel sequences of rows) changes
}

// Continue returns the run that resumes from cursor c with the current data. s is the state stored in c, and
// is not modified.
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
	// Describe the current settings as a stage, and compare it with the last saved one.
	newStage := n.stage(d)
	savedMix := n.mix(n.last(), n.Length)
	currentMix := n.mix(newStage, d.length())
	n.Changes = append(n.Changes, savedMix.Changes(currentMix)...)
	mixChanged := n.Length != d.length() || !slices.Equal(n.weights(n.last()), newStage.Weights)

	// A stream with a new number of lanes may require more slots.
	factor := n.splitFactor(d)
	newStage.Restarts = n.streamsToRestart(n.Slots*factor, len(s.Sources))
	if factor > 1 {
		newStage.Split = factor
		n.Slots *= factor
	}

	isUnlimited := d.length() == 0
	if savedEpoch := at[0]; isUnlimited && savedEpoch > 0 {
		return n, errors.New("the saved state is past epoch 0, but a stream without an epoch length has only one " +
			"epoch; set an epoch length")
	}
	n.Length = d.length()
	at = n.updateStages(d, c.Tail, newStage, at, mixChanged)
	step := n.last().Step(d.Global, at)
	n.At = runstate.EpochPosition{Epoch: at[0], Position: step * d.Global}
	return n, nil
}

// position converts the step of a cursor to a position. The end of an epoch becomes row 0 of the next epoch.
func (s State) position(c sampler.Cursor) ([2]int, error) {
	last := s.last()
	at := last.Position(cmp.Or(last.Global, c.Global), c.Epoch, c.Step)
	fillsSlotsEvenly := last.Global == 0 && c.Global%s.Slots == 0
	batchMatchesStage := c.Global == last.Global || fillsSlotsEvenly
	switch {
	case !batchMatchesStage && c.Step > 0:
		return at, fault.OtherBatchf("the global batch size %d in the saved state does not match the rest of that state; "+
			"do not edit this field, even to resume with a different batch size", c.Global)
	case s.Length == 0 && at[0] > 0:
		return at, fmt.Errorf("the saved state is in epoch %d, but a stream without an epoch length only has epoch 0", at[0])
	case slices.Compare(at[:], last.From[:]) < 0:
		return at, fmt.Errorf("cannot resume before row %d of epoch %d because the dataset or batch settings were changed at that point; "+
			"load a state that was saved before the change", last.From[1], last.From[0])
	}
	return at, nil
}

// mix returns the weights of a stage and an epoch length (0 if unlimited), in a form that can be compared.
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

// updateStages appends newStage to n.Stages, unless the last stage can simply continue from position at. It returns
// the position of the next step. mixChanged means that the weights or the epoch length differ from the last stage's.
func (n *Next) updateStages(d Data, tail sampler.Tail, newStage sampler.EndlessStage, at [2]int, mixChanged bool) [2]int {
	epoch, row := at[0], at[1]
	last := n.last()
	settingsChanged := mixChanged || newStage.Length != last.Length || newStage.Renumbers()
	// firstRow rounds row up to a whole step if the options require that. Doing so takes a new stage.
	tiedToSameBatch := last.Global == d.Global && d.firstRow(tail, row) == row
	if !settingsChanged && tiedToSameBatch {
		return at // the last stage continues
	}
	if n.lastStageIsUnused(at) {
		// For example, a run was resumed with a new batch size, and saved again before its first step. Undo
		// that resume, and decide as if it had never happened.
		previousEnd := n.removeLastStage()
		weightsChanged := !slices.Equal(n.weights(n.last()), newStage.Weights)
		return n.updateStages(d, tail, newStage, previousEnd, weightsChanged)
	}
	startRow := row
	if n.mustTieToBatch(d, tail, newStage, row) {
		newStage.Global = d.Global
		startRow = d.firstRow(tail, row)
	}
	bothSuitAnyBatch := last.Global == 0 && newStage.Global == 0
	if !settingsChanged && bothSuitAnyBatch {
		return at // the last stage continues
	}
	if startRow < newStage.Length {
		newStage.From = [2]int{epoch, startRow}
	} else {
		newStage.From = [2]int{epoch + 1, 0}
	}
	n.appendStage(newStage, at)
	return newStage.From
}

// removeLastStage removes the last stage, and reopens the one before it. It returns where that one had ended.
func (n *Next) removeLastStage() (previousEnd [2]int) {
	n.Stages = n.Stages[:len(n.Stages)-1]
	previous := &n.Stages[len(n.Stages)-1]
	previousEnd = previous.To
	previous.To = [2]int{}
	return previousEnd
}

// appendStage ends the last stage at lastEnd, and appends newStage. A last stage without effect is replaced instead.
func (n *Next) appendStage(newStage sampler.EndlessStage, lastEnd [2]int) {
	last := &n.Stages[len(n.Stages)-1]
	hasEffect := lastEnd != last.From || last.Renumbers()
	if !hasEffect {
		*last = newStage
		return
	}
	last.To = lastEnd
	n.Stages = append(n.Stages, newStage)
}

// lastStageIsUnused reports whether the last stage was added in this epoch for a batch size with which no step was taken.
func (n *Next) lastStageIsUnused(at [2]int) bool {
	last := n.last()
	if len(n.Stages) < 2 || last.Renumbers() { // a change of the lanes or slots cannot be undone
		return false
	}
	previous := n.Stages[len(n.Stages)-2]
	addedInThisEpoch := previous.To[0] == at[0]
	isTied, isEmpty := last.Global > 0, last.From == at
	return isTied && isEmpty && addedInThisEpoch
}

// mustTieToBatch reports whether newStage, starting at the given row, must be tied to the batch size.
func (n *Next) mustTieToBatch(d Data, tail sampler.Tail, newStage sampler.EndlessStage, row int) bool {
	if d.Global%n.Slots != 0 { // the batch does not divide evenly among the slots
		return true
	}
	if row%d.Global == 0 { // the stage starts at a step boundary
		return false
	}
	// The row is not a multiple of the batch size, such as row 40 with a global batch size of 32. Only a tied
	// stage can start a step there. If the epoch has no rows left, however, the next step starts at row 0 of the
	// next epoch, so the stage is tied only if it splits the slots.
	epochEnd := newStage.Length
	if tail == sampler.Drop && n.last().Global == 0 {
		lastStepRows := newStage.Length % d.Global
		epochEnd -= lastStepRows % max(1, d.World) // the rows that do not divide among the ranks are dropped
	}
	return newStage.Split > 1 || row < epochEnd
}

// firstRow returns the row at which a stage with a new global batch size begins. If the last step of an epoch
// may be dropped or is split into batches, it must have the same size in every epoch. The row is then rounded up
// to a whole step: 40 becomes 64 for a global batch size of 32. This skips no data, since each source continues
// where it was. It only makes the current epoch shorter.
func (d Data) firstRow(tail sampler.Tail, row int) int {
	needsFixedLastStep := d.DropLast || d.Accumulates || tail == sampler.Drop
	if d.Set.Endless() || !needsFixedLastStep {
		return row
	}
	return (row + d.Global - 1) / d.Global * d.Global
}
