package sampler

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
)

// Streaming returns an order in which each of N ranks reads about 1/N of the shards, and the same
// ones in every epoch. Use it if several machines download the data. rows holds the number of
// rows of each shard, from shards.Table.Units. global is the size of the global batch, and must be
// Distributed.Global.
//
// The shards are shuffled once per seed and concatenated, and the result is cut into pieces, called lanes.
// Each lane supplies one slot, that is, one fixed row of every global batch, and [Distributed] gives each rank
// a contiguous range of slots. In each epoch, a lane reads its shards one at a time in a new order, and
// shuffles the rows within each shard.
//
// lanes limits the number of lanes, and so the number of shards that all ranks together read at a time;
// 0 means 1,024. If the global batch is larger, each lane supplies 2, 4, 8 or more adjacent slots.
// If those slots belong to two ranks, both ranks read the lane's shards.
//
// Streaming panics if a number is negative or global is 0.
func Streaming(rows []int, global, lanes int) Order {
	checkLanes(global, lanes)
	o := &streaming{shardList: newShardList(rows), global: global, width: 1}
	maxLanes := cmp.Or(lanes, 1024)
	for ceilDiv(global, o.width) > maxLanes {
		o.width *= 2 // most batch sizes are multiples of a power of 2
	}
	o.lanes = ceilDiv(global, o.width)
	return o
}

// StreamingEvenly is like [Streaming], but uses exactly the given number of lanes (clamped to between 1 and
// global), and divides the slots evenly among them. If lanes and global are multiples of the number of
// ranks, no two ranks share a lane.
// A pipeline uses it for the order "streaming:auto".
//
// In a [Mixture], no sample of this order is repeated until all have been read. To guarantee that, the
// last few samples of its epoch may move to an adjacent rank.
func StreamingEvenly(rows []int, global, lanes int) Order {
	checkLanes(global, lanes)
	lanes = max(1, min(lanes, global))
	return &streaming{shardList: newShardList(rows), global: global, lanes: lanes, evenly: true}
}

// checkLanes panics if the global batch size or the number of lanes is invalid.
func checkLanes(global, lanes int) {
	if global < 1 || lanes < 0 {
		panic(fmt.Sprintf("sampler: a streaming order requires a positive global batch size "+
			"and a non-negative lanes argument, but got %d and %d", global, lanes))
	}
}

// streaming implements Streaming and StreamingEvenly. It numbers rows in three ways:
//
//   - A sample is a row's index in the dataset.
//   - An offset is its index after shuffling the shards, and the rows within each shard.
//   - A position is its index in the order in which the epoch reads the rows.
//
// For example, take shards A, B and C of 4 rows each, shuffled to C A B, and two lanes of one slot each:
//
//	offset   0 1 2 3 4 5 | 6 7 8 9 10 11
//	shard    C C C C A A | A A B B B  B
//	         lane 0      | lane 1
//
// Lane 0 has two spans: all of C, and half of A. It reads them in random order, and so fills
// positions 0, 2, 4, ... Lane 1 fills positions 1, 3, 5, ...
type streaming struct {
	shardList      // the shards' boundaries in the dataset
	global    int  // global batch size, which is the number of slots
	lanes     int  // number of lanes
	evenly    bool // created by StreamingEvenly
	width     int  // slots per lane (the last lane may have fewer); unused if evenly is set
}

func (o *streaming) slots() int { return o.global }
func (o *streaming) even() bool { return o.evenly }

// grid returns the division of an epoch's n rows among the slots. Every slot gets one row per full step,
// and the remaining rows form a short last step, in which only some slots have a row.
func (o *streaming) grid() grid { return grid{n: o.Len(), slots: o.global} }

func (o *streaming) String() string {
	name := "streaming/1"
	if o.even() {
		name = "streaming-evenly/1"
	}
	return fmt.Sprintf("%s(%d in %d shards %016x, %d lanes, global batch %d)", name, o.Len(), o.shards(), o.digest, o.lanes, o.global)
}

// laneOf returns the index of the lane that supplies a slot.
func (o *streaming) laneOf(slot int) int {
	if o.even() {
		return mulDiv(slot, o.lanes, o.global) // slot*lanes/global, without overflow
	}
	return slot / o.width
}

// firstSlot returns the first slot of a lane. For lane == o.lanes, it returns the number of slots.
func (o *streaming) firstSlot(lane int) int {
	if o.even() {
		// Rounding up inverts laneOf: 5 slots in 2 lanes belong to lanes 0 0 0 1 1, so lane 1 starts at slot 3.
		return mulDivCeil(lane, o.global, o.lanes) // lane*global/lanes, rounded up
	}
	return min(lane*o.width, o.global)
}

func (o *streaming) Epoch(seed uint64, epoch int) func(pos int) int {
	sh := o.shuffleShards(seed)
	g := o.grid()
	return func(pos int) int {
		checkPosition(pos, g.n)
		slot, step := g.slotOfPosition(pos), pos/g.slots
		return sh.sample(epoch, g, slot, step)
	}
}

func (o *streaming) Inverse(seed uint64, epoch int) func(sample int) int {
	sh := o.shuffleShards(seed)
	g := o.grid()
	return func(sample int) int {
		checkSample(sample, g.n)
		return sh.position(epoch, g, sample)
	}
}

// slotSequences returns a function that computes a slot's k-th sample, with k counted across epochs.
// Mixtures read the order this way.
func (o *streaming) slotSequences(seed uint64) func(slot, k int) int {
	sh := o.shuffleShards(seed)
	return func(slot, k int) int {
		// Here the slots take turns at having a row in the short last step, so that none gets ahead.
		// Each epoch therefore has its own grid.
		epochGrid, step := o.grid().locate(slot, k)
		epoch := epochGrid.turn
		return sh.sample(epoch, epochGrid, slot, step)
	}
}

// A lane lists the rows that a range of adjacent slots reads in one epoch.
type lane struct {
	epoch      int
	firstSlot  int
	width      int    // number of slots, and so of rows per full step
	spans      []span // in reading order
	spanStarts []int  // number of rows that the lane reads before each span
}

// A span is the part of one shard that belongs to a lane.
type span struct {
	shard    int
	firstRow int     // start of the span among the shard's shuffled rows
	shuffle  network // a keyed permutation; forward maps a shuffled row to its row in the shard
	tweak    uint64  // varies that permutation by shard and epoch
}

// shuffledShards holds the order of the shards for one seed. A shard's place is its index in that order.
type shuffledShards struct {
	*streaming
	rowKeys     rowKeys                // random keys for shuffling the rows within shards
	shardOrder  *permutation           // maps a place to its shard
	offsets     []int                  // first offset of each place, followed by the total number of rows
	cachedLanes []atomic.Pointer[lane] // each lane, for the epoch in which it was last used
}

// shuffleShards shuffles the shards for a seed.
func (o *streaming) shuffleShards(seed uint64) *shuffledShards {
	random := newGenerator("streaming/1", o.digest, seed, 0)
	sh := &shuffledShards{
		streaming:   o,
		rowKeys:     newRowKeys(&random),
		shardOrder:  newPermutation(o.shards(), &random),
		offsets:     make([]int, o.shards()+1),
		cachedLanes: make([]atomic.Pointer[lane], o.lanes),
	}
	for place := range o.shards() {
		shard := sh.shardOrder.at(place)
		sh.offsets[place+1] = sh.offsets[place] + o.shardSize(shard)
	}
	return sh
}

// tweak hashes an epoch and the ID of a shard or lane, to give each its own shuffle in every epoch.
// Shards use their index as the ID. Lanes use -1, -2, ..., so that the two never collide.
func (sh *shuffledShards) tweak(epoch, id int) uint64 {
	epochHash := sh.rowKeys.tweak(epoch)
	return sh.rowKeys.tweak(int(epochHash) + id)
}

// sample returns the sample that a slot reads in a step. g is the epoch's grid.
func (sh *shuffledShards) sample(epoch int, g grid, slot, step int) int {
	// Count the lane's rows that precede this one: those of earlier steps, and of its lower slots in this step.
	ln := sh.laneForSlot(epoch, g, slot)
	var earlierInStep int
	if isFullStep := g.n-step*g.slots >= g.slots; isFullStep {
		earlierInStep = slot - ln.firstSlot
	} else {
		// In the short last step, count only the slots that have a row.
		earlierInStep = g.shortStep().rowsBeforeSlot(slot) - g.shortStep().rowsBeforeSlot(ln.firstSlot)
	}
	indexInLane := step*ln.width + earlierInStep

	// Find the span that contains this row, and map the row through its shard's shuffle.
	spanIndex := findInterval(ln.spanStarts, indexInLane)
	s := &ln.spans[spanIndex]
	shuffledRow := s.firstRow + indexInLane - ln.spanStarts[spanIndex]
	rowInShard := s.shuffle.forward(&sh.rowKeys.keys, s.tweak, shuffledRow)
	return sh.firstSample(s.shard) + rowInShard
}

// position returns the position at which an epoch reads a sample. It runs the sample method in reverse.
func (sh *shuffledShards) position(epoch int, g grid, sample int) int {
	// Find the sample's offset.
	shard := sh.shardOf(sample)
	rowInShard := sample - sh.firstSample(shard)
	shuffle := newNetwork(sh.shardSize(shard))
	shuffledRow := shuffle.backward(&sh.rowKeys.keys, sh.tweak(epoch, shard), rowInShard)
	place := sh.shardOrder.inverse(shard)
	offset := sh.offsets[place] + shuffledRow

	// Find the lane that covers the offset. Dividing the offsets evenly among the slots yields one of that
	// lane's slots, though not necessarily the one that reads the sample.
	anySlotOfLane := mulDiv(offset, g.slots, g.n)
	ln := sh.laneForSlot(epoch, g, anySlotOfLane)

	// Count the lane's rows that precede this one.
	spanIndex := slices.IndexFunc(ln.spans, func(s span) bool { return s.shard == shard })
	indexInLane := ln.spanStarts[spanIndex] + shuffledRow - ln.spans[spanIndex].firstRow

	// Convert that count to a position.
	fullSteps := g.n / g.slots
	laneRowsInFullSteps := fullSteps * ln.width
	if indexInLane < laneRowsInFullSteps {
		step := indexInLane / ln.width
		slot := ln.firstSlot + indexInLane%ln.width
		return step*g.slots + slot
	}
	// The sample is in the short last step, after the rows of the lower lanes.
	laneStart := fullSteps*g.slots + g.shortStep().rowsBeforeSlot(ln.firstSlot)
	return laneStart + indexInLane - laneRowsInFullSteps
}

// laneForSlot returns the lane that supplies a slot in an epoch. The slot must have at least one sample.
func (sh *shuffledShards) laneForSlot(epoch int, g grid, slot int) *lane {
	laneIndex := sh.laneOf(slot)
	ln := sh.cachedLanes[laneIndex].Load()
	if ln == nil || ln.epoch != epoch {
		ln = sh.buildLane(epoch, g, laneIndex)
		sh.cachedLanes[laneIndex].Store(ln)
	}
	return ln
}

// buildLane lists the spans that a lane reads in an epoch.
func (sh *shuffledShards) buildLane(epoch int, g grid, laneIndex int) *lane {
	firstSlot, endSlot := sh.firstSlot(laneIndex), sh.firstSlot(laneIndex+1)
	ln := &lane{epoch: epoch, firstSlot: firstSlot, width: endSlot - firstSlot}

	// The lane covers the offsets [begin, end). It has one span for each shard that they overlap.
	begin, end := g.rowsBeforeSlot(firstSlot), g.rowsBeforeSlot(endSlot)
	firstPlace, lastPlace := findInterval(sh.offsets, begin), findInterval(sh.offsets, end-1)
	numSpans := lastPlace - firstPlace + 1

	// Add the spans in random order.
	laneID := -1 - laneIndex
	spanOrder := newPermutation(numSpans, rand.NewPCG(sh.tweak(epoch, laneID), sh.digest))
	rowsSoFar := 0
	for i := range numSpans {
		place := firstPlace + spanOrder.at(i)
		shard := sh.shardOrder.at(place)
		shardBegin, shardEnd := sh.offsets[place], sh.offsets[place+1]
		spanBegin, spanEnd := max(begin, shardBegin), min(end, shardEnd)
		ln.spans = append(ln.spans, span{
			shard:    shard,
			firstRow: spanBegin - shardBegin,
			shuffle:  newNetwork(shardEnd - shardBegin),
			tweak:    sh.tweak(epoch, shard),
		})
		ln.spanStarts = append(ln.spanStarts, rowsSoFar)
		rowsSoFar += spanEnd - spanBegin
	}
	return ln
}

// findInterval returns the index of the interval that contains x, given the sorted starts of adjacent intervals.
func findInterval(starts []int, x int) int {
	next, _ := slices.BinarySearch(starts, x+1)
	return next - 1
}
