package sampler

import (
	"fmt"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
)

// LaneRows is the maximum number of rows in one lane of a stream (see [Endless]). Row r of lane l has
// the sample index l·LaneRows+r. LaneRows also serves as the length of an unbounded epoch.
//
// Deprecated: This is shardfeed's own plumbing. It keeps working, but programs don't need it.
const LaneRows = math.MaxInt>>23 + 1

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
	Slots   int    // number of slots in the last stage; must divide Global unless that stage sets its own Global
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

// stage returns the current stage.
func (o *Endless) stage() EndlessStage { return o.Stages[len(o.Stages)-1] }

// Len returns the length of an epoch.
func (o *Endless) Len() int { return o.stage().Length }

// String returns Name.
func (o *Endless) String() string { return o.Name }

// The next three methods implement slotted, so that Distributed treats Endless as a streaming order.
// That interface calls each row of the global batch a slot, so slots returns Global rather than Slots.

func (o *Endless) slots() int { return o.Global }
func (o *Endless) even() bool { return false }

func (o *Endless) slotSequences(uint64) func(slot, k int) int {
	panic("sampler: an Endless order cannot be used in a mixture")
}

// Epoch returns the sample at each position.
func (o *Endless) Epoch(seed uint64, epoch int) func(pos int) int {
	d := o.Deal(seed, 0, 1, Uneven) // a single rank that reads everything
	return func(pos int) int {
		checkPosition(pos, o.Len())
		if o.stage().beginsAfter([2]int{epoch, pos}) {
			return -1
		}
		// Find the position's step, and its row in that step. Steps start at multiples of Global plus a shift.
		row := (pos - o.stage().shift(epoch)) % o.Global
		stepStart := [2]int{epoch, pos - row}
		// A grid divides the step's rows evenly among the slots, in slot order.
		g := o.stage().grid(o.Global, o.Slots, stepStart)
		slot := g.slotOfRow(row)
		return d.sample(stepStart, slot, row-g.rowsBeforeSlot(slot))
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

	// mixing decides which source each slot reads next. It may have been in use for several stages.
	mixing mixing
	// rowsMixed is, for each slot, the number of rows that this mixing drew before the current stage.
	rowsMixed []int
	// sources maps the slots to the samples of each source. An entry's priorRows field counts the rows that each slot
	// drew from that source under earlier mixings.
	sources []numbering
}

// A mixing decides which source a slot reads next, for one set of weights.
type mixing struct {
	tree          // a decision tree with one leaf for each source that has a positive weight
	sources []int // the source of each leaf
}

// mixing builds the mixing for the stage's weights.
func (stage EndlessStage) mixing(seed uint64, slots int) (m mixing) {
	// The tree is built by slotMixture, so create one that has only weights and no data.
	builder := slotMixture{mixture: new(mixture), global: slots}
	for source, weight := range stage.Weights {
		if weight > 0 {
			builder.components = append(builder.components, &component{Dataset: Dataset{Weight: weight}})
			m.sources = append(m.sources, source)
		}
	}
	const stridesByHeight = true // the more accurate kind of tree
	m.tree = builder.tree(seed, stridesByHeight)
	return m
}

// add works out how many of the first rows[slot] rows of each slot come from each source,
// and adds the result to counts(source)[slot].
func (m mixing) add(counts func(source int) []int, rows []int) {
	for leaf, source := range m.sources {
		bySlot := slices.Clone(rows)
		m.leaves[leaf].count(bySlot) // reduces each count to this source's share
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

// Deal returns the part of the order that one rank reads. It replays the earlier stages to find each source's position.
func (o *Endless) Deal(seed uint64, rank, world int, tail Tail) *EndlessRank {
	slots := o.FirstSlots() // number of slots in the stage being replayed
	d := &EndlessRank{order: o, rank: rank, world: max(1, world), tail: tail, rowsMixed: make([]int, slots)}
	d.sources = make([]numbering, len(o.Sources))
	// restart divides a source among the current slots, starting from its first row.
	restart := func(id int) {
		samples := o.Sources[id].samples(sourceSeed(uint64(id), seed), slots)
		d.sources[id].restart(samples, slots)
	}
	for id := range o.Sources {
		restart(id)
	}
	for i, stage := range o.Stages {
		if stage.Split > 1 {
			slots *= stage.Split
			d.rowsMixed = make([]int, slots)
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
		// This stage is over, so count all the rows that it read.
		for slot := range d.rowsMixed {
			d.rowsMixed[slot] += stage.rowsSupplied(slots, slot, stage.To)
		}
		// If the next stage starts a new mixing, move the counts from rowsMixed to each source's priorRows.
		if !o.Stages[i+1].Continues(stage) {
			priorRowsOf := func(id int) []int { return d.sources[id].priorRows }
			stage.mixing(seed, slots).add(priorRowsOf, d.rowsMixed)
			clear(d.rowsMixed)
		}
	}
	d.mixing = o.stage().mixing(seed, o.Slots)
	return d
}

// samples returns a function that computes the k-th sample that a slot reads from this source.
//
// Slots that share a lane take its rows round-robin. If the slots do not divide evenly among the lanes,
// the extra slots rotate with k, so that all lanes are read at the same rate. For example, three slots
// read from lanes 0 0 1 when k is even, and from lanes 0 1 1 when k is odd.
func (s EndlessSource) samples(seed uint64, slots int) func(slot, k int) int {
	if s.Order != nil {
		return slotSequencesOf(s.Order, seed, slots)
	}
	return func(slot, k int) int {
		// In turn k, every slot requests one row. Reuse grid to divide these requests among the lanes:
		// in its field and method names, read "row" as request, and "slot" as lane.
		requests := grid{n: slots, slots: s.Lanes, turn: k}
		lane := requests.slotOfRow(slot)                      // the lane that serves this request
		earlierInTurn := slot - requests.rowsBeforeSlot(lane) // requests that the lane serves first in this turn
		rowInLane := requests.rowsInEarlierTurns(lane) + earlierInTurn
		return lane*LaneRows + rowInLane
	}
}

// sample returns the i-th sample that a slot supplies to a step. at is the step's {epoch, position}.
func (d *EndlessRank) sample(at [2]int, slot, i int) int {
	o := d.order
	if o.stage().beginsAfter(at) {
		return -1
	}
	rowInSlot := d.rowsMixed[slot] + o.stage().rowsSupplied(o.Slots, slot, at) + i
	leaf, k := d.mixing.pick(slot, rowInSlot) // the slot's k-th row from that source under this mixing
	source := d.mixing.sources[leaf]
	numbers := &d.sources[source]
	return o.Sources[source].First + numbers.sample(slot, numbers.priorRows[slot]+k)
}

// firstRow returns the index of a rank's first row within a full global batch.
func (d *EndlessRank) firstRow(rank int) int {
	return rank*(d.order.Global/d.world) + min(rank, d.order.Global%d.world)
}

// ownSlots returns the range [first, end) of slots that the rank reads.
func (d *EndlessRank) ownSlots() (first, end int) {
	o := d.order
	first = mulDiv(d.firstRow(d.rank), o.Slots, o.Global)
	end = mulDivCeil(d.firstRow(d.rank+1), o.Slots, o.Global)
	return first, end
}

// rowsBefore returns how many rows of a step belong to the ranks below rank. g divides the step's rows
// among the slots. A slot's rows go to the same ranks in an epoch's short last step as in a full step.
func (d *EndlessRank) rowsBefore(g grid, rank int) int {
	o := d.order
	row := d.firstRow(rank)
	if slotSharesRotate := o.stage().Global > 0; slotSharesRotate {
		// The step has g.n rows, so a slot's exact share is g.n/Slots. The grid rounds running totals of these shares
		// up to whole rows, and rotates by skipping g.turn shares. Round the start of the rank in the same way.
		//
		// For example, 3 rows on 4 slots make shares of 0.75. In turn 1, the step starts at 0.75, rounded to 1.
		// A rank halfway through the batch starts 1.5 rows later, at 2.25, rounded to 3. So 3-1 rows precede it.
		// Both offsets are multiplied by Slots to make them integers.
		stepOffset := g.turn * g.n                                      // 0.75 * Slots in the example
		rankOffset := mulDivCeil(row*o.Slots, g.n, o.Global)            // 1.5 * Slots
		return ceilDiv(stepOffset+rankOffset, o.Slots) - g.edge(g.turn) // 3 - 1
	}
	// Count the slots before the rank's first row, plus a proportional part of the slot that contains it.
	rowsPerSlot := o.Global / o.Slots
	slot, rowInSlot := row/rowsPerSlot, row%rowsPerSlot
	return g.rowsBeforeSlot(slot) + ceilDiv(rowInSlot*g.size(slot), rowsPerSlot)
}

// Steps returns the number of steps in an epoch, which is the same on all ranks.
func (d *EndlessRank) Steps() int {
	o := d.order
	if d.tail == Drop && o.Len()%o.Global < d.world { // drop a short step that has fewer rows than there are ranks
		return o.Len() / o.Global
	}
	return ceilDiv(o.Len(), o.Global)
}

// Step returns the rank's samples for one step. They always come from the rank's own slots. A short step is
// padded by repeating the rank's last row or, if the rank has no rows in it, the row that it will read next.
func (d *EndlessRank) Step(epoch, index int) batch.Step {
	step := batch.Step{Epoch: epoch, Index: index}
	o := d.order
	at := o.stage().Position(o.Global, epoch, index)
	g := o.stage().grid(o.Global, o.Slots, at)
	for row, end := d.rowsBefore(g, d.rank), d.rowsBefore(g, d.rank+1); row < end; row++ {
		slot := g.slotOfRow(row)
		step.Samples = append(step.Samples, d.sample(at, slot, row-g.rowsBeforeSlot(slot)))
	}
	if isFullStep := g.n == o.Global; isFullStep {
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

// Lanes is like LanesOf, but takes the stream's lane count. It assumes that no slots were split since the stream began.
func (d *EndlessRank) Lanes(lanes int) (first, end int) { return d.lanesAmong(lanes, d.order.Slots) }

// LanesOf returns the range [first, end) of lanes that the rank reads from Endless.Sources[source].
func (d *EndlessRank) LanesOf(source int) (first, end int) {
	return d.lanesAmong(d.order.Sources[source].Lanes, d.sources[source].originalSlots())
}

// lanesAmong implements LanesOf. slots is the number of slots that the run had when the stream began.
func (d *EndlessRank) lanesAmong(lanes, slots int) (first, end int) {
	firstSlot, endSlot := d.ownSlots()
	// Convert the rank's slots to the original ones, each of which has since been split into parts.
	parts := d.order.Slots / slots
	firstSlot /= parts
	endSlot = ceilDiv(endSlot, parts)
	// Slot s reads lane (s*lanes + r) / slots, where r rotates through the multiples of gcd(lanes, slots) below lanes.
	// For the rank's last slot, the largest numerator is therefore one gcd short of endSlot*lanes.
	// For example, with 3 slots on 2 lanes, r is 0 or 1, so slot 1 reads lanes 2/3 = 0 and 3/3 = 1.
	lastLane := (endSlot*lanes - gcd(lanes, slots)) / slots
	return firstSlot * lanes / slots, lastLane + 1
}

// counts returns the number of rows read before a step, indexed by source and slot.
func (d *EndlessRank) counts(epoch, step int) [][]int {
	o := d.order
	at := o.stage().Position(o.Global, epoch, step)
	rows := slices.Clone(d.rowsMixed)
	for slot := range rows {
		rows[slot] += o.stage().rowsSupplied(o.Slots, slot, at)
	}
	counts := make([][]int, len(o.Sources))
	for source := range counts {
		counts[source] = slices.Clone(d.sources[source].priorRows)
	}
	d.mixing.add(func(source int) []int { return counts[source] }, rows)
	return counts
}

// laneRows returns the number of rows read from each lane after every slot has read turns rows of the source.
func (s EndlessSource) laneRows(slots, turns int) []int {
	rows := make([]int, s.Lanes)
	for lane := range rows {
		rows[lane] = grid{n: slots, slots: s.Lanes, turn: turns}.rowsInEarlierTurns(lane)
	}
	return rows
}

// Passed returns a low-water mark for each lane of each stream: all rows below it were read before
// the given step. Slots advance at slightly different rates, so a few later rows may have been read too.
func (d *EndlessRank) Passed(epoch, step int) (bySource [][]int) {
	for id, bySlot := range d.counts(epoch, step) {
		bySource = append(bySource, d.lowWaterMarks(id, bySlot, nil))
	}
	return bySource
}

// lowWaterMarks implements Passed for source id, given the rows that each slot has read from it. If ahead is
// not nil, it is called for each row at or above the low-water mark that was already read.
func (d *EndlessRank) lowWaterMarks(id int, bySlot []int, ahead func(lane, row int)) []int {
	source := d.order.Sources[id]
	var visit func(sample int)
	if ahead != nil && source.Lanes > 0 {
		visit = func(sample int) { ahead(sample/LaneRows, sample%LaneRows) }
	}
	completedTurns := d.sources[id].turns(bySlot, visit) // rows that even the slowest slot has read
	return source.laneRows(d.sources[id].originalSlots(), completedTurns)
}

// Reached returns a high-water mark for each lane of each stream: one more than the highest row that any
// rank read before the given step, or 0. Some rows between Passed and Reached are still unread.
// For example, if rows 0, 1, 2 and 5 of a lane were read, Passed is 3 at most, and Reached is 6.
func (d *EndlessRank) Reached(epoch, step int) (bySource [][]int) {
	for id, bySlot := range d.counts(epoch, step) {
		reached := make([]int, d.order.Sources[id].Lanes)
		raiseReached := func(lane, row int) { reached[lane] = max(reached[lane], row+1) }
		for lane, mark := range d.lowWaterMarks(id, bySlot, raiseReached) {
			reached[lane] = max(reached[lane], mark) // for lanes in which no row was read ahead
		}
		bySource = append(bySource, reached)
	}
	return bySource
}

// Ahead lists, for each lane of each stream, the rows between Passed and Reached that were read before
// the given step, in no particular order.
func (d *EndlessRank) Ahead(epoch, step int) (bySource [][][]int) {
	for id, bySlot := range d.counts(epoch, step) {
		ahead := make([][]int, d.order.Sources[id].Lanes)
		d.lowWaterMarks(id, bySlot, func(lane, row int) { ahead[lane] = append(ahead[lane], row) })
		bySource = append(bySource, ahead)
	}
	return bySource
}

// Taken returns how many rows of each source all ranks together consumed before the given step.
// The counts include rows omitted by [Drop], but not padding.
func (d *EndlessRank) Taken(epoch, step int) []int {
	rows := make([]int, len(d.order.Sources))
	for id, bySlot := range d.counts(epoch, step) {
		rows[id] = d.sources[id].retiredRows + total(bySlot) // retiredRows were read before a split or restart
	}
	return rows
}

// Validate returns an error if the fields are inconsistent, as they may be if they come from a corrupt cursor.
func (o *Endless) Validate() error {
	if o.Slots < 1 || len(o.Stages) == 0 || !o.stage().supports(o.Global, o.Slots) {
		return fmt.Errorf("sampler: invalid Endless order: Slots=%d and len(Stages)=%d cannot be used with "+
			"global batch size %d; the saved state may be corrupt", o.Slots, len(o.Stages), o.Global)
	}
	slots := o.Slots
	for i, s := range slices.Backward(o.Stages) {
		if !s.valid(slots, len(o.Sources)) {
			return fmt.Errorf("sampler: Endless.Stages[%d] has an invalid field value: %+v; the saved state may be corrupt", i, s)
		}
		slots /= max(1, s.Split)
	}
	return nil
}
