package sampler

import (
	"fmt"
	"math"
	"slices"
	"sort"

	"github.com/shardfeed/shardfeed/batch"
)

// LaneRows is the most rows that a lane of a stream can have, and the length of an epoch that
// doesn't end. Row r of lane l is the stream's sample l·LaneRows+r.
const LaneRows = math.MaxInt>>23 + 1

// Endless is the order of a pipeline with streams, whose rows are not counted. It is plumbing: see
// pipeline.Stream.
//
// Each slot mixes the sources by itself, and never ends. A step takes equally many rows from each
// slot, and a rank gets neighbouring slots, so it keeps its lanes. An epoch goes on where the one
// before it has ended.
type Endless struct {
	Name    string // for String
	Slots   int    // divides Global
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

// EndlessStage is a part of a run that has one length and one set of weights.
type EndlessStage struct {
	Length  int   `json:"rows"`    // of an epoch
	Weights []int `json:"weights"` // by source; those that came later are missing
	// From and To have an epoch and a position in it, which is a multiple of the slots. The last
	// stage has no To.
	From [2]int `json:"from,omitzero"`
	To   [2]int `json:"to,omitzero"`
}

// taken returns how many rows a slot has had in the stage before a position.
func (s EndlessStage) taken(slots, slot int, at [2]int) int {
	before := func(at [2]int) int { return grid{s.Length, slots, at[0]}.earlier(slot) + at[1]/slots }
	return before(at) - before(s.From)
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
		step, place := pos/o.Global, pos%o.Global
		slot := sort.Search(o.Slots, func(slot int) bool { return d.before(epoch, step, slot+1) > place })
		return d.sample(epoch, step, slot, place-d.before(epoch, step, slot))
	}
}

// EndlessRank is the part of an [Endless] order that one rank reads. Several goroutines may use it
// at once.
type EndlessRank struct {
	order       *Endless
	rank, world int
	tail        Tail
	width       int // rows of a slot in a whole step

	mixing  mixing                  // of the last stage
	earlier [][]int                 // the rows of the stages before it, by source and slot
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
			weights.parts = append(weights.parts, &part{Dataset: Dataset{Weight: weight}})
			m.sources = append(m.sources, source)
		}
	}
	m.tree = weights.tree(seed, true)
	return m
}

// add adds to counts, by source and slot, the rows of a stage before a position.
func (m mixing) add(counts [][]int, stage EndlessStage, at [2]int) {
	for leaf, source := range m.sources {
		bySlot := make([]int, len(counts[source]))
		for slot := range bySlot {
			bySlot[slot] = max(0, stage.taken(len(bySlot), slot, at))
		}
		m.leaves[leaf].count(bySlot)
		for slot, n := range bySlot {
			counts[source][slot] += n
		}
	}
}

// Deal returns the part of a rank.
func (o *Endless) Deal(seed uint64, rank, world int, tail Tail) *EndlessRank {
	d := &EndlessRank{order: o, rank: rank, world: max(1, world), tail: tail, width: o.Global / o.Slots}
	for id, source := range o.Sources {
		d.earlier = append(d.earlier, make([]int, o.Slots))
		d.samples = append(d.samples, source.samples(sourceSeed(uint64(id), seed), o.Slots))
	}
	for _, stage := range o.Stages[:len(o.Stages)-1] {
		o.mixing(seed, stage).add(d.earlier, stage, stage.To)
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
		lane := mulDiv(g.edge(k)+slot, s.Lanes, slots) - k
		return lane*LaneRows + g.earlier(lane) + slot - g.before(lane)
	}
}

// before returns the number of rows that the slots before one have in a step.
func (d *EndlessRank) before(epoch, step, slot int) int {
	o := d.order
	if step < o.Len()/o.Global {
		return slot * d.width
	}
	return grid{o.Len(), o.Slots, epoch}.before(slot) - slot*step*d.width
}

// sample returns row i of those that a slot has in a step.
func (d *EndlessRank) sample(epoch, step, slot, i int) int {
	o := d.order
	k := o.stage().taken(o.Slots, slot, [2]int{epoch, step * o.Global}) + i
	if k < 0 {
		return -1
	}
	leaf, k := d.mixing.pick(slot, k)
	source := d.mixing.sources[leaf]
	return o.Sources[source].First + d.samples[source](slot, d.earlier[source][slot]+k)
}

// firstPlace returns the first of the places that a rank has in a whole step.
func (d *EndlessRank) firstPlace(rank int) int {
	return rank*(d.order.Global/d.world) + min(rank, d.order.Global%d.world)
}

// rowsBefore returns how many rows of a step belong to the places before one. In a short step, the
// rows of a slot are spread over its places.
func (d *EndlessRank) rowsBefore(epoch, step, place int) int {
	slot := place / d.width
	first := d.before(epoch, step, slot)
	rows := d.before(epoch, step, slot+1) - first
	return first + steps(place%d.width*rows, d.width)
}

// rowsOf returns how many rows a rank has in a step.
func (d *EndlessRank) rowsOf(epoch, step, rank int) int {
	return d.rowsBefore(epoch, step, d.firstPlace(rank+1)) - d.rowsBefore(epoch, step, d.firstPlace(rank))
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
	firstSlot := d.firstPlace(d.rank) / d.width
	first := d.rowsBefore(epoch, index, d.firstPlace(d.rank))
	slot := firstSlot
	for row := range d.rowsOf(epoch, index, d.rank) {
		for d.before(epoch, index, slot+1) <= first+row {
			slot++
		}
		step.Samples = append(step.Samples, d.sample(epoch, index, slot, first+row-d.before(epoch, index, slot)))
	}
	if index < d.order.Len()/d.order.Global {
		return step
	}
	size := d.shortSize(epoch, index)
	if len(step.Samples) >= size {
		step.Samples = step.Samples[:size]
		return step
	}
	padding := d.sample(epoch, index, firstSlot, 0)
	if len(step.Samples) > 0 {
		padding = step.Samples[len(step.Samples)-1]
	}
	step.Padded = size - len(step.Samples)
	step.Samples = append(step.Samples, slices.Repeat([]int{padding}, step.Padded)...)
	return step
}

// shortSize returns the size of the rank's batch in a short step, which is never empty.
func (d *EndlessRank) shortSize(epoch, step int) int {
	rows := make([]int, d.world)
	for rank := range rows {
		rows[rank] = d.rowsOf(epoch, step, rank)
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
	firstSlot := d.firstPlace(d.rank) / d.width
	lastSlot := (d.firstPlace(d.rank+1) - 1) / d.width
	return firstSlot * lanes / slots, ((lastSlot+1)*lanes-gcd(lanes, slots))/slots + 1
}

// counts returns how many rows each slot has had before a step, by source and slot.
func (d *EndlessRank) counts(epoch, step int) [][]int {
	o := d.order
	at := [2]int{epoch, step * o.Global}
	if step >= steps(o.Len(), o.Global) {
		at = [2]int{epoch + 1, 0}
	}
	counts := make([][]int, len(o.Sources))
	for source := range counts {
		counts[source] = slices.Clone(d.earlier[source])
	}
	d.mixing.add(counts, o.stage(), at)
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
	if o.Slots < 1 || o.Global%o.Slots != 0 || len(o.Stages) == 0 {
		return fmt.Errorf("sampler: %d slots, %d stages and a global batch of %d don't fit together", o.Slots, len(o.Stages), o.Global)
	}
	for i, s := range o.Stages {
		within := func(n, most int) bool { return n >= 0 && n <= most }
		sum, valid := 0, s.Length > 0 && s.Length <= LaneRows && len(s.Weights) <= len(o.Sources)
		for _, weight := range s.Weights {
			sum += weight
			valid = valid && within(weight, maxWeights)
		}
		for _, at := range [][2]int{s.From, s.To} {
			valid = valid && within(at[0], LaneRows/s.Length) && within(at[1], s.Length) && at[1]%o.Slots == 0
		}
		if !valid || sum == 0 || sum > maxWeights {
			return fmt.Errorf("sampler: stage %d is impossible: %+v", i, s)
		}
	}
	return nil
}
