package sampler

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/internal/rows/ordering"
)

// Stage is a period of a run during which the mixture stays the same. See [Staged].
type Stage struct {
	// Epoch and Position specify where the previous stage ended, which is where this stage starts. If Position is
	// Length or more, this stage starts with the next epoch instead. Both are unset in the first stage.
	Epoch, Position int
	// Length is the number of samples in an epoch. In the last stage, 0 means the total length of the sources.
	Length int
	// Sources lists the datasets, which are mixed as in [Mixture].
	Sources []Source
	// Alone, in the first stage, means that its only source was read directly instead of through a mixture.
	Alone bool
}

// Source is a dataset in a [Stage]. If the source is no longer part of the last stage, only
// its ID and Weight are required.
type Source struct {
	Dataset
	// ID identifies the source across stages. It determines the source's seed, as the index does in [Mixture].
	ID int
	// Added is the order of the rows that were appended since the source's previous stage, numbered
	// from 0. If it is nil, they are shuffled.
	Added Order
}

// Staged returns a [Mixture] whose weights, length or sources have changed during a run. In each
// stage, every source continues where it stopped: it finishes its current epoch, and then reads any
// newly appended rows, before it repeats a row.
//
// The result is meant for reading the last stage, whose epoch length and sample indices it uses. It does not
// reproduce the earlier stages: for their positions, it returns the samples of a run that used the last stage's
// mixture from the beginning. Startup time grows with the number of stages.
//
// Staged fails for the same reasons as Mixture, if a source has shrunk, or if the stages are out of order.
func Staged(stages ...Stage) (Order, error) {
	if len(stages) == 0 {
		return nil, errors.New("sampler: Staged requires at least one stage")
	}
	last := stages[len(stages)-1]
	current, err := newMixture(last.Length, last.Sources)
	if err != nil {
		return nil, err
	}
	global, err := current.globalBatch() // 0 unless a source has a streaming order
	if err != nil {
		return nil, err
	}
	evenly := slices.ContainsFunc(current.components, func(c *component) bool { return ordering.StreamsEvenly(c.Order) })

	// Build the order of a run that has only the last stage.
	var lastOnly Order
	switch {
	case evenly:
		// StreamingEvenly must not repeat a sample before all are read. That requires tracking the unread samples,
		// which only stagedMixture does, so use it even for this single stage. That stage starts at position 0,
		// so no earlier positions exist, and beforeLastStage can stay nil.
		onlyStage := mixtureStage{mixture: current, sources: last.Sources}
		lastOnly = &stagedMixture{stages: []mixtureStage{onlyStage}, global: global, evenly: true, name: current.name}
	case global > 0:
		lastOnly = slotMixture{current, global} // mixes each row of the global batch independently
	default:
		lastOnly = current
	}
	if len(stages) == 1 {
		return lastOnly, nil
	}

	history, err := convertStages(stages, current)
	if err != nil {
		return nil, err
	}
	name := fmt.Sprintf("staged/1(%v, %d stages %.8x)", lastOnly, len(stages), hashStages(stages, history))
	return &stagedMixture{stages: history, global: global, evenly: evenly, beforeLastStage: lastOnly, name: name}, nil
}

// stagedMixture implements Staged. It finds the sample at a position in two steps:
//
//  1. The stage's schedule decides which source the position reads. Each such choice is called a draw, and
//     depends only on the weights and the seed (see ordering.Schedule).
//  2. Each source has a queue of unread samples, which supplies one sample per draw (staged_assign.go).
//
// Queues are not saved in checkpoints. They are rebuilt by removing what the earlier stages drew
// (staged_replay.go), so no sample is lost or repeated when a stage ends.
//
// For example, let A and B have 100 rows each and equal weights, which change to 3 and 1 at position 60.
// The first stage drew samples 0 to 29 of each source's order. The next 40 positions then read
// samples 30 to 59 of A's order, and 30 to 39 of B's.
//
// With streaming orders, draws are counted separately for each slot (row of the global batch), so that
// a slot keeps reading its own shards.
//
// An absolute position is counted across epochs: epoch*length + position. It must stay below ordering.MaxAbsPos.
type stagedMixture struct {
	stages          []mixtureStage
	global          int   // global batch size of the streaming orders, or 0 if there are none
	evenly          bool  // whether any of them is StreamingEvenly
	beforeLastStage Order // supplies the positions before the last stage, as if its mixture had applied from the start
	name            string
	cachedReplay    atomic.Pointer[replayResult] // for the most recent seed
}

func (o *stagedMixture) lastStage() mixtureStage { return o.stages[len(o.stages)-1] }
func (o *stagedMixture) Len() int                { return o.lastStage().length }
func (o *stagedMixture) String() string          { return o.name }
func (o *stagedMixture) RowsPerStep() int        { return o.global }
func (o *stagedMixture) StreamsEvenly() bool     { return o.evenly }

func (o *stagedMixture) Epoch(seed uint64, epoch int) func(pos int) int {
	last := o.lastStage()
	epochLimit := max(1, ordering.MaxAbsPos/last.length)
	epoch = int(uint(epoch) % uint(epochLimit)) // wrap around, so that epoch*length cannot overflow

	// The last stage starts at this position of the epoch. It is negative if the stage started in an earlier epoch.
	stageStart := last.startPos - epoch*last.length
	var sampleBeforeStage func(pos int) int
	if stageStart > 0 {
		sampleBeforeStage = o.beforeLastStage.Epoch(seed, epoch)
	}
	schedule, sampleForDraw := o.openLastStage(seed)
	drawAt := schedule.Epoch(epoch)
	return func(pos int) int {
		ordering.CheckPosition(pos, last.length)
		if pos < stageStart {
			return sampleBeforeStage(pos)
		}
		return sampleForDraw(drawAt(pos))
	}
}

// SlotSequences returns a function that looks up the k-th sample of a slot (row of the global batch), with k counted
// across epochs. It must only be called on a mixture of streaming orders.
func (o *stagedMixture) SlotSequences(seed uint64) ordering.SlotLookup {
	last := o.lastStage()
	var sampleBeforeStage ordering.SlotLookup
	if last.startPos > 0 {
		sampleBeforeStage = ordering.SlotSequencesOf(o.beforeLastStage, seed, o.global)
	}
	schedule, sampleForDraw := o.openLastStage(seed)
	return func(slot, k int) int {
		layout, step := ordering.LocateInSlot(last.length, o.global, slot, k)
		absPos := layout.Epoch*last.length + layout.Position(slot, step)
		if absPos < last.startPos {
			return sampleBeforeStage(slot, k)
		}
		return sampleForDraw(schedule.(ordering.SlotSchedule).At(absPos)) // streaming orders always have a ordering.SlotSchedule
	}
}

// openLastStage prepares to read the last stage of the run, which uses the mixture's latest weights and datasets. It
// returns a schedule that chooses the dataset for each position, and a function that converts each choice to a sample
// index.
func (o *stagedMixture) openLastStage(seed uint64) (ordering.Schedule, func(ordering.Draw) int) {
	replayed := o.cachedReplay.Load()
	if replayed == nil || replayed.seed != seed {
		replayed = o.replay(seed)
		o.cachedReplay.Store(replayed)
	}
	components := o.lastStage().components
	readers := make([]*drawReader, len(components))
	for i, assigner := range replayed.assigners {
		readers[i] = newDrawReader(assigner)
	}
	return replayed.schedule, func(d ordering.Draw) int {
		sample := readers[d.Component].sample(d)
		return components[d.Component].toMixtureIndex(sample)
	}
}
