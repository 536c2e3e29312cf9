package sampler

import (
	"fmt"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
)

// LaneRows is the most rows that a lane of a stream can have, and the length of an epoch that
// doesn't end. Row r of lane l is the stream's sample l·LaneRows+r.
const LaneRows = math.MaxInt>>23 + 1

// Endless is the order of a pipeline with streams, whose rows are not counted. It is plumbing: see
// pipeline.Stream.
//
// Each slot mixes the sources by itself, and never ends. A step takes about equally many rows from
// each slot, and a rank gets neighbouring slots, so it keeps its lanes. An epoch goes on where the one
// before it has ended.
type Endless struct {
	Name    string // for String
	Slots   int    // divides Global, unless the last stage has that Global
	Global  int
	Sources []EndlessSource
	// Stages says how the sources were mixed so far. The order has the positions from the start of
	// the last one on. Earlier positions have the sample -1.
	Stages []EndlessStage
}

// EndlessSource is a stream or a data set. A source that is no longer read may be zero.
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
	panic("sampler: Endless can't be a part of a mixture")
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
type EndlessRank struct {
	order       *Endless
	rank, world int
	tail        Tail

	mixing  mixing                  // of the last stage
	mixed   []int                   // the rows that it has given in the stages before, by slot
	earlier [][]int                 // the rows of the mixings before it, by source and slot
	samples []func(slot, k int) int // by source
}

// mixing says which source a slot reads next.
type mixing struct {
	tree
	sources []int // the source of each leaf
}

func (o *Endless) mixing(seed uint64, stage EndlessStage) (m mixing) {
	weights := slotMixture{mixture: new(mixture), global: o.Slots}
	for source, weight := range stage.Weights {
		if weight > 0 {
			weights.components = append(weights.components, &component{Dataset: Dataset{Weight: weight}})
			m.sources = append(m.sources, source)
		}
	}
	m.tree = weights.tree(seed, true)
	return m
}

// add adds the first rows of each slot to counts, which are by source and slot.
func (m mixing) add(counts [][]int, rows []int) {
	for leaf, source := range m.sources {
		bySlot := slices.Clone(rows)
		m.leaves[leaf].count(bySlot)
		for slot, n := range bySlot {
			counts[source][slot] += n
		}
	}
}

// Deal returns the part of a rank.
func (o *Endless) Deal(seed uint64, rank, world int, tail Tail) *EndlessRank {
	d := &EndlessRank{order: o, rank: rank, world: max(1, world), tail: tail, mixed: make([]int, o.Slots)}
	for id, source := range o.Sources {
		d.earlier = append(d.earlier, make([]int, o.Slots))
		d.samples = append(d.samples, source.samples(sourceSeed(uint64(id), seed), o.Slots))
	}
	for i, stage := range o.Stages[:len(o.Stages)-1] {
		for slot := range d.mixed {
			d.mixed[slot] += stage.taken(o.Slots, slot, stage.To)
		}
		if !o.Stages[i+1].Continues(stage) {
			o.mixing(seed, stage).add(d.earlier, d.mixed)
			clear(d.mixed)
		}
	}
	d.mixing = o.mixing(seed, o.stage())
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
	return o.Sources[source].First + d.samples[source](slot, d.earlier[source][slot]+k)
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

// Lanes returns the first lane of a stream that the rank reads, and the one after its last.
func (d *EndlessRank) Lanes(lanes int) (first, end int) {
	slots := d.order.Slots
	firstSlot, endSlot := d.ownSlots()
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
		counts[source] = slices.Clone(d.earlier[source])
	}
	d.mixing.add(counts, rows)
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
		bySource = append(bySource, d.order.Sources[id].laneRows(len(bySlot), slices.Min(bySlot)))
	}
	return bySource
}

// Reached returns for each lane of each stream one more than the highest row that any rank has had
// before a step, or 0. Some rows between Passed and Reached are still to come.
func (d *EndlessRank) Reached(epoch, step int) (bySource [][]int) {
	for id, bySlot := range d.counts(epoch, step) {
		source, turns := d.order.Sources[id], slices.Min(bySlot)
		rows := source.laneRows(len(bySlot), turns)
		for slot, count := range bySlot {
			for k := turns; k < count && source.Lanes > 0; k++ {
				sample := d.samples[id](slot, k)
				rows[sample/LaneRows] = max(rows[sample/LaneRows], sample%LaneRows+1)
			}
		}
		bySource = append(bySource, rows)
	}
	return bySource
}

// Taken returns how many rows of each source all ranks together have had before a step. That
// includes the rows which the tail Drop has left out, and no padding.
func (d *EndlessRank) Taken(epoch, step int) []int {
	rows := make([]int, len(d.order.Sources))
	for id, bySlot := range d.counts(epoch, step) {
		for _, count := range bySlot {
			rows[id] += count
		}
	}
	return rows
}

// Validate returns an error if the order is impossible, as one from a damaged cursor may be.
func (o *Endless) Validate() error {
	if o.Slots < 1 || len(o.Stages) == 0 || !o.stage().suits(o.Global, o.Slots) {
		return fmt.Errorf("sampler: %d slots, %d stages and a global batch of %d don't fit together", o.Slots, len(o.Stages), o.Global)
	}
	for i, s := range o.Stages {
		if !s.valid(o.Slots, len(o.Sources)) {
			return fmt.Errorf("sampler: stage %d is impossible: %+v", i, s)
		}
	}
	return nil
}
