// Package endless implements the sampling order for streams, whose rows are not counted in advance. The comment of
// package sampler explains slots, lanes, stages and bookmarks with an example.
package endless

import (
	"fmt"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/internal/rows/ordering"
	"github.com/shardfeed/shardfeed/sampler"
)

// LaneRows is the maximum number of rows in one lane of a stream (see [Order]). Row r of lane l has
// the sample index l·LaneRows+r. LaneRows also serves as the length of an unbounded epoch.
const LaneRows = math.MaxInt>>23 + 1 // 2⁴⁰ on 64-bit platforms

// Order is the sampling order for streams: files that are read sequentially, without knowing their row
// counts. Rows flow from lanes through slots to ranks:
//
//   - A lane is a sequence of a stream's files that are read one after another.
//   - A slot is an infinite sequence of samples. It mixes the sources by weight, and always takes
//     a stream's rows from the same few lanes.
//   - Each step takes about the same number of rows from every slot. A rank reads a fixed, contiguous
//     range of slots, so it only opens the lanes behind them.
//
// Each epoch continues where the previous one ended. When settings such as the weights change, the run
// starts a new stage; see [Stage].
type Order struct {
	Name    string // the result of String
	Slots   int    // number of slots in the last stage; must divide Global unless Stage.Global is set
	Global  int    // global batch size
	Sources []Source
	// Stages is the history of the run, ending with the current stage. Positions before the start
	// of the current stage map to sample -1.
	Stages []Stage
}

// Source is a stream or a dataset of known size. A source that is no longer read may be the zero value.
type Source struct {
	First int           // offset added to the source's sample indices
	Lanes int           // number of lanes, if the source is a stream
	Order sampler.Order // sampling order, if the source is a dataset; it is read epoch after epoch
}

// currentStage returns the settings now in effect, which are the last entry of o.Stages.
func (o *Order) currentStage() Stage { return o.Stages[len(o.Stages)-1] }

// Len returns the length of an epoch.
func (o *Order) Len() int { return o.currentStage().Length }

// String returns Name.
func (o *Order) String() string { return o.Name }

// Epoch returns the sample at each position.
func (o *Order) Epoch(seed uint64, epoch int) func(pos int) int {
	everything := o.Deal(seed, 0, 1, sampler.Uneven) // the share of a single rank
	return func(pos int) int {
		ordering.CheckPosition(pos, o.Len())
		stage := o.currentStage()
		if stage.beginsAfter(epochPos{epoch, pos}) {
			return -1
		}
		// Find the step that contains the position. Steps normally start at multiples of Global, but a stage that
		// begins mid-epoch may shift them. With Global 6 and a shift of -2, position 11 is row 1 of the step at 10.
		rowInStep := (pos - stage.stepOffset(epoch)) % o.Global
		step := o.stepAt(epochPos{epoch: epoch, pos: pos - rowInStep})
		return everything.sampleInRow(step, rowInStep)
	}
}

// FirstSlots returns the number of slots before any stage has split them.
func (o *Order) FirstSlots() int {
	slots := o.Slots
	for _, stage := range o.Stages {
		slots /= max(1, stage.Split)
	}
	return slots
}

// Validate returns an error if the fields are inconsistent, as they may be if they come from a corrupt cursor.
func (o *Order) Validate() error {
	if o.Slots < 1 || len(o.Stages) == 0 {
		return fmt.Errorf("sampler: cannot resume the stream because the checkpoint is incomplete or corrupt: "+
			"its Slots field is %d and it lists %d stages, but both must be at least 1", o.Slots, len(o.Stages))
	}
	if !o.currentStage().supportsBatchSize(o.Global, o.Slots) {
		return fmt.Errorf("sampler: global batch size %d does not match the stream's saved state; "+
			"the checkpoint may be corrupt", o.Global)
	}
	slots := o.Slots
	for i, s := range slices.Backward(o.Stages) {
		if !s.valid(slots, len(o.Sources)) {
			return fmt.Errorf("sampler: the stream's saved state has an out-of-range value in stage %d: %+v; "+
				"the checkpoint may be corrupt", i, s)
		}
		slots /= max(1, s.Split) // the number of slots in the stage before
	}
	return nil
}

// RowsPerStep returns the global batch size. With the next two methods, it implements ordering.Slotted, so that
// sampler.Distributed gives each rank a contiguous range of every step.
func (o *Order) RowsPerStep() int { return o.Global }

// StreamsEvenly returns false.
func (o *Order) StreamsEvenly() bool { return false }

// SlotSequences panics, because an Order cannot be part of a mixture.
func (o *Order) SlotSequences(uint64) ordering.SlotLookup {
	panic("sampler: a sampling order for streams cannot be combined with other orders in a mixture")
}
