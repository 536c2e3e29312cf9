package sampler

import (
	"fmt"
	"math"
	"slices"
)

// LaneRows is the maximum number of rows in one lane of a stream (see [Endless]). Row r of lane l has
// the sample index l·LaneRows+r. LaneRows also serves as the length of an unbounded epoch.
//
// Deprecated: This is shardfeed's own plumbing. It keeps working, but programs don't need it.
const LaneRows = math.MaxInt>>23 + 1 // 2⁴⁰ on 64-bit platforms

// Endless is the sampling order for streams: files that are read sequentially, without knowing their row
// counts. Programs should use pipeline.Stream instead. Rows flow from lanes through slots to ranks:
//
//   - A lane is a sequence of a stream's files that are read one after another.
//   - A slot is an infinite sequence of samples. It mixes the sources by weight, and always takes
//     a stream's rows from the same few lanes.
//   - Each step takes about the same number of rows from every slot. A rank reads a fixed, contiguous
//     range of slots, so it only opens the lanes behind them.
//
// Each epoch continues where the previous one ended. When settings such as the weights change, the run
// starts a new stage; see [EndlessStage].
//
// Deprecated: This is shardfeed's own plumbing. It keeps working, but programs don't need it.
type Endless struct {
	Name    string // the result of String
	Slots   int    // number of slots in the last stage; must divide Global unless EndlessStage.Global is set
	Global  int    // global batch size
	Sources []EndlessSource
	// Stages is the history of the run, ending with the current stage. Positions before the start
	// of the current stage map to sample -1.
	Stages []EndlessStage
}

// EndlessSource is a stream or a dataset of known size. A source that is no longer read may be the zero value.
//
// Deprecated: This is shardfeed's own plumbing. It keeps working, but programs don't need it.
type EndlessSource struct {
	First int   // offset added to the source's sample indices
	Lanes int   // number of lanes, if the source is a stream
	Order Order // sampling order, if the source is a dataset; it is read epoch after epoch
}

// currentStage returns the settings now in effect, which are the last entry of o.Stages.
func (o *Endless) currentStage() EndlessStage { return o.Stages[len(o.Stages)-1] }

// Len returns the length of an epoch.
func (o *Endless) Len() int { return o.currentStage().Length }

// String returns Name.
func (o *Endless) String() string { return o.Name }

// Epoch returns the sample at each position.
func (o *Endless) Epoch(seed uint64, epoch int) func(pos int) int {
	everything := o.Deal(seed, 0, 1, Uneven) // the share of a single rank
	return func(pos int) int {
		checkPosition(pos, o.Len())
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
func (o *Endless) FirstSlots() int {
	slots := o.Slots
	for _, stage := range o.Stages {
		slots /= max(1, stage.Split)
	}
	return slots
}

// Validate returns an error if the fields are inconsistent, as they may be if they come from a corrupt cursor.
func (o *Endless) Validate() error {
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

// The next three methods implement the interface slotted, so that Distributed gives each rank a contiguous range of
// every step.

func (o *Endless) rowsPerStep() int { return o.Global }

func (o *Endless) streamsEvenly() bool { return false }

func (o *Endless) slotSequences(uint64) slotLookup {
	panic("sampler: a sampling order of type Endless cannot be combined with other orders in a mixture")
}
