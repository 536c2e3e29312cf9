package sampler

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
)

// Stage is the mixture of a run from one position on: see [Staged].
type Stage struct {
	// Epoch and Position are the end of the previous stage. If Position isn't below Length,
	// this stage begins with the next epoch. The first stage has none.
	Epoch, Position int
	// Length is the number of samples in an epoch. In the last stage, 0 means all of its sources'.
	Length int
	// Sources are mixed as by [Mixture].
	Sources []Source
	// Alone says that the first stage was no mixture, but the order of its only source.
	Alone bool
}

// Source is a data set in a [Stage]. Before the last stage, one that isn't in the last needs only
// its ID and weight.
type Source struct {
	Dataset
	// ID is the same in all stages. It selects the source's seed, as the index does in [Mixture].
	ID int
	// Added is the order of the rows that were appended since the source's previous stage. They count
	// from 0. If it is nil, they are shuffled.
	Added Order
}

// Staged returns a [Mixture] whose weights, length or sources have changed during a run. In each
// stage, a source continues from its position: it finishes the epoch of its own order that it has begun,
// and then reads the rows that were appended meanwhile, before any row comes again.
//
// The result has the length and the sample numbers of the last stage. Before that stage begins, it
// reads what it would if the run had no other. Starting takes time for each stage.
//
// Staged fails as Mixture does, if a source has lost rows, or if the stages aren't in order.
func Staged(stages ...Stage) (Order, error) {
	if len(stages) == 0 {
		return nil, errors.New("sampler: Staged requires at least one stage")
	}
	last := stages[len(stages)-1]
	now, err := newMixture(last.Length, last.Sources)
	if err != nil {
		return nil, err
	}
	global, err := now.globalBatch()
	if err != nil {
		return nil, err
	}
	even := slices.ContainsFunc(now.components, func(p *component) bool { return isEven(p.Order) })
	var fresh Order = now
	if even {
		fresh = &staged{stages: []stage{{mixture: now, sources: last.Sources}}, global: global, evenly: true, name: now.name}
	} else if global > 0 {
		fresh = slotMixture{now, global}
	}
	if len(stages) == 1 {
		return fresh, nil
	}
	o := &staged{global: global, evenly: even, fresh: fresh}
	if err := o.setStages(stages, now); err != nil {
		return nil, err
	}
	return o, nil
}

// staged is the order that Staged returns. It answers two questions for each position of the last
// stage: which source is read there, and which of its samples.
//
// The stage's schedule answers the first, from the weights and the seed alone. It also counts how
// often each source was drawn before any position.
//
// The source's queue answers the second. It has the samples that the source has yet to give: the
// rest of the epochs that it has begun, and then whole epochs. A dealer hands them to the schedule's
// draws. Queues are not stored: replay computes them, by taking from each queue what the schedules
// of the earlier stages have drawn. So no sample is lost or repeated when a stage ends.
//
// For example, let A and B have 100 rows each, and equal weights. At position 60, the weights change
// to 3 and 1. The first stage has drawn 30 samples of each, so each queue begins with the last 70
// samples of its source's epoch 0. Of the next 40 positions, A gets 30, which are numbers 30 to 59
// of that epoch, and B gets 10, which are numbers 30 to 39 of its own.
//
// With streaming orders, all this is counted by slot, so that a slot keeps reading its own shards.
// Slots then use up an epoch at slightly different speeds, and unreadEpoch.deal evens that out.
type staged struct {
	stages []stage
	global int   // of slotted orders, or 0
	evenly bool  // whether those are StreamingEvenly
	fresh  Order // gives the positions before the last stage
	name   string
	latest atomic.Pointer[dealers] // for the seed that was used last
}

// stage is a mixture from the time start to the time end. Its components may have no order.
type stage struct {
	*mixture
	sources    []Source // that are also in the last stage
	start, end int
	alone      bool
}

// maxTime keeps times, and the draws that are computed from them, within an int.
const maxTime = 1 << 61

// setStages checks the stages and names the order. now is the mixture of the last one.
func (o *staged) setStages(stages []Stage, now *mixture) (err error) {
	rows := map[int]int{} // of the sources of the last stage, so far
	for _, s := range stages[len(stages)-1].Sources {
		rows[s.ID] = 0
	}
	digest := sha256.New()
	for i, given := range stages {
		next := stage{mixture: now, alone: given.Alone && i == 0}
		if i < len(stages)-1 {
			if next.mixture, err = pastMixture(given); err != nil {
				return err
			}
		}
		fmt.Fprintln(digest, given.Epoch, given.Position, next.n, next.alone)
		for _, s := range given.Sources {
			fmt.Fprintln(digest, s.ID, s.Weight)
			before, present := rows[s.ID]
			if !present {
				continue
			}
			if s.Rows < before {
				return fmt.Errorf("sampler: source %d has %d rows in mixture stage %d, but previously had %d; rows cannot be removed from a source during a run", s.ID, s.Rows, i, before)
			}
			if s.Weight > 0 && (s.Rows == 0 || s.Order != nil && s.Order.Len() == 0) {
				return fmt.Errorf("sampler: source %d has a positive weight in mixture stage %d, but contains no samples", s.ID, i)
			}
			rows[s.ID] = s.Rows
			next.sources = append(next.sources, s)
		}
		if i > 0 {
			if err := o.stages[i-1].endAt(given); err != nil {
				return err
			}
			next.start = given.Epoch*next.n + min(given.Position, next.n)
		}
		if given.Epoch >= maxTime/next.n {
			return fmt.Errorf("sampler: the start of mixture stage %d is out of range (epoch %d)", i, given.Epoch)
		}
		o.stages = append(o.stages, next)
	}
	o.name = fmt.Sprintf("staged/1(%v, %d stages %.8x)", o.fresh, len(stages), digest.Sum(nil))
	return nil
}

// pastMixture returns the mixture of an earlier stage, of which only the schedule is needed.
func pastMixture(s Stage) (*mixture, error) {
	if s.Length < 1 {
		return nil, fmt.Errorf("sampler: invalid Stage.Length %d: every stage except the last must specify its number of samples per epoch", s.Length)
	}
	o := &mixture{n: s.Length}
	for _, source := range s.Sources {
		if source.Weight > 0 {
			o.components = append(o.components, &component{Dataset: source.Dataset, index: uint64(source.ID)})
		}
	}
	return o, o.divide()
}

// endAt ends the stage at the epoch and position at which next begins.
func (s *stage) endAt(next Stage) error {
	s.end = next.Epoch*s.n + next.Position
	if next.Epoch < 0 || next.Epoch >= maxTime/s.n || next.Position < 0 || next.Position > s.n || s.end < s.start {
		return fmt.Errorf("sampler: a mixture stage starts at position %d of epoch %d, which is outside the range of the previous stage", next.Position, next.Epoch)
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
	epoch = int(uint(epoch) % uint(max(1, maxTime/last.n)))
	first := last.start - epoch*last.n // the first position that lies in the last stage
	var before func(pos int) int
	if first > 0 {
		before = o.fresh.Epoch(seed, epoch)
	}
	schedule, sample := o.read(seed)
	draws := schedule.epoch(epoch)
	return func(pos int) int {
		checkPosition(pos, last.n)
		if pos < first {
			return before(pos)
		}
		return sample(draws(pos))
	}
}

func (o *staged) endless(seed uint64) func(slot, k int) int {
	last := o.last()
	var before func(slot, k int) int
	if last.start > 0 {
		before = endlessOf(o.fresh, seed, o.global)
	}
	schedule, sample := o.read(seed)
	return func(slot, k int) int {
		g, step := grid{n: last.n, slots: o.global}.after(slot, k)
		time := g.turn*g.n + g.position(slot, step)
		if time < last.start {
			return before(slot, k)
		}
		return sample(schedule.(slotSchedule).at(time))
	}
}

// read returns the schedule of the last stage, and a function that gives the samples of its draws.
func (o *staged) read(seed uint64) (schedule, func(draw) int) {
	t := o.latest.Load()
	if t == nil || t.seed != seed {
		t = o.replay(seed)
		o.latest.Store(t)
	}
	components := o.last().components
	readers := make([]*dealerReader, len(components))
	for i, dealer := range t.byComponent {
		readers[i] = newDealerReader(dealer)
	}
	return t.byComponent[0].schedule, func(d draw) int { return components[d.component].inMixture(readers[d.component].sample(d)) }
}
