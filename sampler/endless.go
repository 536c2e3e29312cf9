package sampler

import (
	"fmt"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
)

// LaneRows is the most rows that a lane of a stream can have, and the length of an epoch that
// doesn't end. Row r of lane l is the stream's sample l·LaneRows+r.
//
// Deprecated: This is shardfeed's own plumbing. It keeps working, but programs don't need it.
const LaneRows = math.MaxInt>>23 + 1

// Endless is the order of a pipeline with streams, whose rows are not counted. It is plumbing: see
// pipeline.Stream.
//
// Each slot mixes the sources by itself, and never ends. A step takes about equally many rows from
// each slot, and a rank gets neighbouring slots, so it keeps its lanes. Each epoch continues from the
// end of the previous one.
//
// Deprecated: This is shardfeed's own plumbing. It keeps working, but programs don't need it.
type Endless struct {
	Name    string // for String
	Slots   int    // in the last stage; divides Global, unless that stage has a Global
	Global  int
	Sources []EndlessSource
	// Stages says how the sources were mixed so far. The order has the positions from the start of
	// the last one on. Earlier positions have the sample -1.
	Stages []EndlessStage
}

// EndlessSource is a stream or a data set. A source that is no longer read may be zero.
//
// Deprecated: This is shardfeed's own plumbing. It keeps working, but programs don't need it.
type EndlessSource struct {
	First int   // the number of its sample 0 in the order
	Lanes int   // of a stream
	Order Order // of a data set, which is read epoch after epoch
}

func (o *Endless) stage() EndlessStage { return o.Stages[len(o.Stages)-1] }

// Len returns the length of an epoch.
func (o *Endless) Len() int { return o.stage().Length }

// String returns Name.
func (o *Endless) String() string { return o.Name }

func (o *Endless) slots() int { return o.Global }
func (o *Endless) even() bool { return false }

func (o *Endless) endless(uint64) func(slot, k int) int {
	panic("sampler: an Endless order cannot be used in a mixture")
}

// Epoch returns the sample at each position.
func (o *Endless) Epoch(seed uint64, epoch int) func(pos int) int {
	d := o.Deal(seed, 0, 1, Uneven)
	return func(pos int) int {
		checkPosition(pos, o.Len())
		at := [2]int{epoch, pos}
		if o.stage().beginsAfter(at) {
			return -1
		}
		row := (pos - o.stage().shift(epoch)) % o.Global
		at[1] -= row
		g := o.stage().grid(o.Global, o.Slots, at)
		slot := g.slotOfRow(row)
		return d.sample(at, slot, row-g.before(slot))
	}
}

// EndlessRank is the part of an [Endless] order that one rank reads. Several goroutines may use it
// at once.
//
// Deprecated: This is shardfeed's own plumbing. It keeps working, but programs don't need it.
type EndlessRank struct {
	order       *Endless
	rank, world int
	tail        Tail

	mixing  mixing      // of the last stage
	mixed   []int       // the rows that it has given in the stages before, by slot
	sources []numbering // by source
}

// mixing says which source a slot reads next.
type mixing struct {
	tree
	sources []int // the source of each leaf
}

func (stage EndlessStage) mixing(seed uint64, slots int) (m mixing) {
	weights := slotMixture{mixture: new(mixture), global: slots}
	for source, weight := range stage.Weights {
		if weight > 0 {
			weights.components = append(weights.components, &component{Dataset: Dataset{Weight: weight}})
			m.sources = append(m.sources, source)
		}
	}
	m.tree = weights.tree(seed, true)
	return m
}

// add adds the first rows of each slot to counts, which returns those of a source by slot.
func (m mixing) add(counts func(source int) []int, rows []int) {
	for leaf, source := range m.sources {
		bySlot := slices.Clone(rows)
		m.leaves[leaf].count(bySlot)
		sums := counts(source)
		for slot, n := range bySlot {
			sums[slot] += n
		}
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

// Deal returns the part of a rank.
func (o *Endless) Deal(seed uint64, rank, world int, tail Tail) *EndlessRank {
	d := &EndlessRank{order: o, rank: rank, world: max(1, world), tail: tail, mixed: make([]int, o.FirstSlots())}
	d.sources = make([]numbering, len(o.Sources))
	restart := func(id int) {
		d.sources[id].restart(o.Sources[id].samples(sourceSeed(uint64(id), seed), len(d.mixed)), len(d.mixed))
	}
	for id := range o.Sources {
		restart(id)
	}
	for i, stage := range o.Stages {
		if stage.Split > 1 {
			d.mixed = make([]int, len(d.mixed)*stage.Split)
			for id := range d.sources {
				d.sources[id].split(stage.Split)
			}
		}
		for _, id := range stage.Restarts {
			restart(id)
		}
		if i == len(o.Stages)-1 {
			break
		}
		for slot := range d.mixed {
			d.mixed[slot] += stage.taken(len(d.mixed), slot, stage.To)
		}
		if !o.Stages[i+1].Continues(stage) {
			stage.mixing(seed, len(d.mixed)).add(func(id int) []int { return d.sources[id].earlier }, d.mixed)
			clear(d.mixed)
		}
	}
	d.mixing = o.stage().mixing(seed, o.Slots)
	return d
}

// samples returns sample k of a slot. The slots of a lane take its rows in turn. If the lanes can't
// have equally many slots, their borders move in each turn, so that all are read equally fast.
func (s EndlessSource) samples(seed uint64, slots int) func(slot, k int) int {
	if s.Order != nil {
		return endlessOf(s.Order, seed, slots)
	}
	return func(slot, k int) int {
		g := grid{n: slots, slots: s.Lanes, turn: k}
		lane := g.slotOfRow(slot)
		return lane*LaneRows + g.earlier(lane) + slot - g.before(lane)
	}
}

// sample returns row i of those that a slot has in the step at a position.
func (d *EndlessRank) sample(at [2]int, slot, i int) int {
	o := d.order
	if o.stage().beginsAfter(at) {
		return -1
	}
	leaf, k := d.mixing.pick(slot, d.mixed[slot]+o.stage().taken(o.Slots, slot, at)+i)
	source := d.mixing.sources[leaf]
	numbers := &d.sources[source]
	return o.Sources[source].First + numbers.sample(slot, numbers.earlier[slot]+k)
}

// firstRow returns the first row of the global batch that a rank has in a whole step.
func (d *EndlessRank) firstRow(rank int) int {
	return rank*(d.order.Global/d.world) + min(rank, d.order.Global%d.world)
}

// ownSlots returns the first slot that the rank reads, and the one after its last.
func (d *EndlessRank) ownSlots() (first, end int) {
	o := d.order
	return mulDiv(d.firstRow(d.rank), o.Slots, o.Global), mulAddDiv(d.firstRow(d.rank+1), o.Slots, o.Global-1, o.Global)
}

// rowsBefore returns how many rows of a step belong to the ranks before one. A slot's rows go to the
// same ranks in a short step as in a whole one.
func (d *EndlessRank) rowsBefore(g grid, rank int) int {
	o, row := d.order, d.firstRow(rank)
	if o.stage().Global > 0 { // a row is Slots/Global slots wide, so this is g.before of a fraction
		return steps(mulAddDiv(row*o.Slots, g.n, o.Global-1, o.Global)+g.turn*g.n, o.Slots) - g.edge(g.turn)
	}
	width := o.Global / o.Slots
	slot := row / width
	return g.before(slot) + steps(row%width*g.size(slot), width)
}

// Steps returns the number of steps in an epoch, which is the same on all ranks.
func (d *EndlessRank) Steps() int {
	o := d.order
	if d.tail == Drop && o.Len()%o.Global < d.world {
		return o.Len() / o.Global
	}
	return steps(o.Len(), o.Global)
}

// Step returns a step of the rank. It has only rows of the rank's own slots, also if it is short.
// Padding repeats its last row. If it has none, the padding is the row that it reads next.
func (d *EndlessRank) Step(epoch, index int) batch.Step {
	step := batch.Step{Epoch: epoch, Index: index}
	o := d.order
	at := o.stage().Position(o.Global, epoch, index)
	g := o.stage().grid(o.Global, o.Slots, at)
	for row, end := d.rowsBefore(g, d.rank), d.rowsBefore(g, d.rank+1); row < end; row++ {
		slot := g.slotOfRow(row)
		step.Samples = append(step.Samples, d.sample(at, slot, row-g.before(slot)))
	}
	if g.n == o.Global {
		return step
	}
	size := d.shortSize(g)
	if len(step.Samples) >= size {
		step.Samples = step.Samples[:size]
		return step
	}
	firstSlot, _ := d.ownSlots()
	padding := d.sample(at, firstSlot, 0)
	if len(step.Samples) > 0 {
		padding = step.Samples[len(step.Samples)-1]
	}
	step.Padded = size - len(step.Samples)
	step.Samples = append(step.Samples, slices.Repeat([]int{padding}, step.Padded)...)
	return step
}

// shortSize returns the size of the rank's batch in a short step, which is never empty.
func (d *EndlessRank) shortSize(g grid) int {
	rows := make([]int, d.world)
	for rank := range rows {
		rows[rank] = d.rowsBefore(g, rank+1) - d.rowsBefore(g, rank)
	}
	size := rows[d.rank]
	switch d.tail {
	case Pad:
		size = min(slices.Max(rows), PerRank(d.order.Global, d.world, d.rank))
	case Drop:
		size = slices.Min(rows)
	}
	return max(1, size)
}

// Lanes is LanesOf for a stream with so many lanes, unless it is older than a split of the slots.
func (d *EndlessRank) Lanes(lanes int) (first, end int) { return d.lanesAmong(lanes, d.order.Slots) }

// LanesOf returns the first lane that the rank reads of one of Endless.Sources, and the one after its last.
func (d *EndlessRank) LanesOf(source int) (first, end int) {
	return d.lanesAmong(d.order.Sources[source].Lanes, d.sources[source].firstSlots())
}

// lanesAmong is LanesOf for a stream whose lanes serve so many slots.
func (d *EndlessRank) lanesAmong(lanes, slots int) (first, end int) {
	firstSlot, endSlot := d.ownSlots()
	parts := d.order.Slots / slots
	firstSlot /= parts
	endSlot = steps(endSlot, parts)
	return firstSlot * lanes / slots, (endSlot*lanes-gcd(lanes, slots))/slots + 1
}

// counts returns how many rows each slot has had before a step, by source and slot.
func (d *EndlessRank) counts(epoch, step int) [][]int {
	o := d.order
	at := o.stage().Position(o.Global, epoch, step)
	rows := slices.Clone(d.mixed)
	for slot := range rows {
		rows[slot] += o.stage().taken(o.Slots, slot, at)
	}
	counts := make([][]int, len(o.Sources))
	for source := range counts {
		counts[source] = slices.Clone(d.sources[source].earlier)
	}
	d.mixing.add(func(source int) []int { return counts[source] }, rows)
	return counts
}

// laneRows returns the rows that each lane has given once all slots have had some turns.
func (s EndlessSource) laneRows(slots, turns int) []int {
	rows := make([]int, s.Lanes)
	for lane := range rows {
		rows[lane] = grid{n: slots, slots: s.Lanes, turn: turns}.earlier(lane)
	}
	return rows
}

// Passed returns for each lane of each stream a number of rows that no step from this one on needs.
// It falls short of the rows that were read by a few at most.
func (d *EndlessRank) Passed(epoch, step int) (bySource [][]int) {
	for id, bySlot := range d.counts(epoch, step) {
		bySource = append(bySource, d.passed(id, bySlot, nil))
	}
	return bySource
}

// passed is Passed for one source, whose slots have had some rows. Unless ahead is nil, passed calls it
// for each later row that a slot has had.
func (d *EndlessRank) passed(id int, bySlot []int, ahead func(lane, row int)) []int {
	source := d.order.Sources[id]
	var visit func(sample int)
	if ahead != nil && source.Lanes > 0 {
		visit = func(sample int) { ahead(sample/LaneRows, sample%LaneRows) }
	}
	return source.laneRows(d.sources[id].firstSlots(), d.sources[id].turns(bySlot, visit))
}

// Reached returns for each lane of each stream one more than the highest row that any rank has had
// before a step, or 0. Some rows between Passed and Reached are still to come.
func (d *EndlessRank) Reached(epoch, step int) (bySource [][]int) {
	for id, bySlot := range d.counts(epoch, step) {
		reached := make([]int, d.order.Sources[id].Lanes)
		passed := d.passed(id, bySlot, func(lane, row int) { reached[lane] = max(reached[lane], row+1) })
		for lane, rows := range passed {
			reached[lane] = max(reached[lane], rows)
		}
		bySource = append(bySource, reached)
	}
	return bySource
}

// Ahead returns for each lane of each stream the rows from Passed on that some rank has had before a
// step, in any order.
func (d *EndlessRank) Ahead(epoch, step int) (bySource [][][]int) {
	for id, bySlot := range d.counts(epoch, step) {
		ahead := make([][]int, d.order.Sources[id].Lanes)
		d.passed(id, bySlot, func(lane, row int) { ahead[lane] = append(ahead[lane], row) })
		bySource = append(bySource, ahead)
	}
	return bySource
}

// Taken returns how many rows of each source all ranks together have had before a step. That
// includes the rows which the tail Drop has left out, and no padding.
func (d *EndlessRank) Taken(epoch, step int) []int {
	rows := make([]int, len(d.order.Sources))
	for id, bySlot := range d.counts(epoch, step) {
		rows[id] = d.sources[id].gone + total(bySlot)
	}
	return rows
}

// Validate returns an error if the order is impossible, as one from a damaged cursor may be.
func (o *Endless) Validate() error {
	if o.Slots < 1 || len(o.Stages) == 0 || !o.stage().suits(o.Global, o.Slots) {
		return fmt.Errorf("sampler: invalid stream configuration: slot count %d, stage count %d and global batch size %d are inconsistent", o.Slots, len(o.Stages), o.Global)
	}
	slots := o.Slots
	for i, s := range slices.Backward(o.Stages) {
		if !s.valid(slots, len(o.Sources)) {
			return fmt.Errorf("sampler: mixture stage %d is invalid: %+v", i, s)
		}
		slots /= max(1, s.Split)
	}
	return nil
}
