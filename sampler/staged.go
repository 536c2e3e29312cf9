package sampler

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
)

// Stage is a period of a run during which the mixture stays the same. See [Staged].
type Stage struct {
	// Epoch and Position specify where the previous stage ended. They are unset in the first stage.
	// This stage starts at the same place. If its epochs are too short for that (Position is Length
	// or more), it starts with the next epoch.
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
// The result uses the epoch length and sample indices of the last stage. For positions before that stage,
// it returns the samples of a run that used the last stage's mixture from the beginning. Startup time
// grows with the number of stages.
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
	// even is true if a source uses StreamingEvenly, which must not repeat a sample before all are read.
	even := slices.ContainsFunc(current.components, func(p *component) bool { return streamsEvenly(p.Order) })
	// fresh is the order of a run that consists of the last stage only.
	var fresh Order
	switch {
	case even:
		// Only the implementation for multiple stages tracks the unread samples, so use it with a single stage.
		onlyStage := stage{mixture: current, sources: last.Sources}
		fresh = &staged{stages: []stage{onlyStage}, global: global, evenly: true, name: current.name}
	case global > 0:
		fresh = slotMixture{current, global} // mixes each row of the global batch independently
	default:
		fresh = current
	}
	if len(stages) == 1 {
		return fresh, nil
	}
	o := &staged{global: global, evenly: even, fresh: fresh}
	if err := o.setStages(stages, current); err != nil {
		return nil, err
	}
	return o, nil
}

// staged implements Staged. It finds the sample at a position in two steps:
//
//  1. The stage's schedule decides which source the position reads. Each such choice is called a draw, and
//     depends only on the weights and the seed (staged_schedule.go).
//  2. Each source has a queue of unread samples, and a dealer that hands out one of them for each draw
//     (staged_queue.go).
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
type staged struct {
	stages []stage
	global int   // global batch size of the streaming orders, or 0 if there are none
	evenly bool  // whether any of them is StreamingEvenly
	fresh  Order // the order for positions before the last stage
	name   string
	latest atomic.Pointer[dealers] // cached result of replay for the most recent seed
}

// A stage is a mixture that applies during the times [start, end). A time is a position counted across
// epochs: epoch*length + position. The components of a past stage may have a nil Order.
type stage struct {
	*mixture            // n is its epoch length, and components are its sources with a positive weight
	sources    []Source // only the sources that are still part of the last stage
	start, end int
	alone      bool // Stage.Alone
}

// maxTime limits times, so that arithmetic on them cannot overflow an int.
const maxTime = 1 << 61

// setStages validates the stages, and sets o.stages and o.name. current is the mixture of the last stage.
func (o *staged) setStages(stages []Stage, current *mixture) (err error) {
	// rows has a key for the ID of each source of the last stage. The value is its row count in the
	// stages visited so far, which must never decrease.
	rows := map[int]int{}
	for _, s := range stages[len(stages)-1].Sources {
		rows[s.ID] = 0
	}
	digest := sha256.New() // hashes the history, so that different histories get different names
	for i, given := range stages {
		built := stage{mixture: current, alone: given.Alone && i == 0}
		if i < len(stages)-1 {
			if built.mixture, err = pastMixture(given); err != nil {
				return err
			}
		}
		fmt.Fprintln(digest, given.Epoch, given.Position, built.n, built.alone)
		for _, s := range given.Sources {
			fmt.Fprintln(digest, s.ID, s.Weight)
			before, present := rows[s.ID]
			if !present {
				continue // the source is not in the last stage, so only its weight matters
			}
			if s.Rows < before {
				return fmt.Errorf("sampler: source %d has %d rows in mixture stage %d, but previously had %d; "+
					"rows cannot be removed from a source during a run", s.ID, s.Rows, i, before)
			}
			if s.Weight > 0 && s.isEmpty() {
				return fmt.Errorf("sampler: source %d has a positive weight in mixture stage %d, but contains no samples", s.ID, i)
			}
			rows[s.ID] = s.Rows
			built.sources = append(built.sources, s)
		}
		if i > 0 {
			if err := o.stages[i-1].endAt(given); err != nil {
				return err
			}
			// Each stage measures time with its own epoch length. If that changes from 100 to 50 at position 70
			// of epoch 2, the previous stage ends at time 270, and this one starts at 150, which is its epoch 3.
			built.start = given.Epoch*built.n + min(given.Position, built.n)
		}
		if given.Epoch >= maxTime/built.n {
			return fmt.Errorf("sampler: mixture stage %d cannot start at epoch %d: "+
				"the epoch must be less than %d", i, given.Epoch, maxTime/built.n)
		}
		o.stages = append(o.stages, built)
	}
	o.name = fmt.Sprintf("staged/1(%v, %d stages %.8x)", o.fresh, len(stages), digest.Sum(nil))
	return nil
}

func (s Source) isEmpty() bool { return s.Rows == 0 || (s.Order != nil && s.Order.Len() == 0) }

// pastMixture returns the mixture of an earlier stage. It can only be used to count draws, not to read samples.
func pastMixture(s Stage) (*mixture, error) {
	if s.Length < 1 {
		return nil, fmt.Errorf("sampler: invalid Stage.Length %d: "+
			"every stage except the last must specify its number of samples per epoch", s.Length)
	}
	o := &mixture{n: s.Length}
	for _, source := range s.Sources {
		if source.Weight > 0 {
			o.components = append(o.components, &component{Dataset: source.Dataset, sourceID: uint64(source.ID)})
		}
	}
	return o, o.divideIntoRounds()
}

// endAt ends the stage at the epoch and position at which next begins.
func (s *stage) endAt(next Stage) error {
	s.end = next.Epoch*s.n + next.Position
	validEpoch := next.Epoch >= 0 && next.Epoch < maxTime/s.n
	validPosition := next.Position >= 0 && next.Position <= s.n
	if !validEpoch || !validPosition || s.end < s.start {
		return fmt.Errorf("sampler: a mixture stage cannot start at position %d of epoch %d: stages must be in order, "+
			"with positions from 0 to %d and epochs from 0 to %d", next.Position, next.Epoch, s.n, maxTime/s.n-1)
	}
	return nil
}

func (o *staged) last() stage    { return o.stages[len(o.stages)-1] }
func (o *staged) Len() int       { return o.last().n }
func (o *staged) String() string { return o.name }
func (o *staged) slots() int     { return o.global }
func (o *staged) even() bool     { return o.evenly }

func (o *staged) Epoch(seed uint64, epoch int) func(pos int) int {
	last := o.last()
	epoch = int(uint(epoch) % uint(max(1, maxTime/last.n))) // wrap around to stay below maxTime

	// The last stage starts at this position of the epoch. It is negative if the stage started in an earlier epoch.
	stageStart := last.start - epoch*last.n
	var freshSample func(pos int) int
	if stageStart > 0 {
		freshSample = o.fresh.Epoch(seed, epoch)
	}
	schedule, sample := o.read(seed)
	draws := schedule.epoch(epoch)
	return func(pos int) int {
		checkPosition(pos, last.n)
		if pos < stageStart {
			return freshSample(pos)
		}
		return sample(draws(pos))
	}
}

// slotSequences implements slotted. It converts a slot's k-th sample to a time, and then proceeds like Epoch.
func (o *staged) slotSequences(seed uint64) func(slot, k int) int {
	last := o.last()
	var freshSample func(slot, k int) int
	if last.start > 0 {
		freshSample = slotSequencesOf(o.fresh, seed, o.global)
	}
	schedule, sample := o.read(seed)
	return func(slot, k int) int {
		// Find the epoch and step of the slot's k-th sample. A grid divides an epoch's positions among the slots.
		g, step := grid{n: last.n, slots: o.global}.locate(slot, k)
		time := g.turn*g.n + g.position(slot, step) // g.turn is the epoch
		if time < last.start {
			return freshSample(slot, k)
		}
		return sample(schedule.(slotSchedule).at(time))
	}
}

// read returns the schedule of the last stage, and a function that maps each of its draws to a sample.
func (o *staged) read(seed uint64) (schedule, func(draw) int) {
	replayed := o.latest.Load()
	if replayed == nil || replayed.seed != seed {
		replayed = o.replay(seed)
		o.latest.Store(replayed)
	}
	components := o.last().components
	readers := make([]*dealerReader, len(components))
	for i, dealer := range replayed.byComponent {
		readers[i] = newDealerReader(dealer)
	}
	sample := func(d draw) int { return components[d.component].toMixtureIndex(readers[d.component].sample(d)) }
	return replayed.byComponent[0].schedule, sample // all dealers share one schedule
}
