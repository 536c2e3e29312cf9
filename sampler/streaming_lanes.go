package sampler

import (
	"math/rand/v2"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/internal/rows/ordering"
)

// shuffledShards computes the samples of a [Streaming] order for one seed. It shuffles the shards, concatenates
// them, and cuts the result into lanes. Each lane supplies one or more adjacent slots (rows of the global batch).
//
// An offset is a row index into the concatenation.
// For example, take shards A, B and C of 4 rows each, shuffled to C A B, and two lanes of one slot each:
//
//	offset   0 1 2 3 4 5 | 6 7 8 9 10 11
//	shard    C C C C A A | A A B B B  B
//	         lane 0      | lane 1
//
// Lane 0 has two spans: all of C, and half of A. In each epoch, it reads them in a new random order, and the rows
// within each shard are shuffled again. Lane 0 fills positions 0, 2, 4, ... of the epoch, and lane 1 the others.
type shuffledShards struct {
	*streaming
	rowKeys     sharedKeys             // random keys for shuffling the rows within shards
	shardOrder  *permutation           // maps an index in the shuffled order to its shard
	offsets     []int                  // first offset of each shuffled shard, followed by the total number of rows
	cachedLanes []atomic.Pointer[lane] // each lane, for the epoch in which it was last used
}

// A lane is a sequence of shards that are read one after another during an epoch. It fills a fixed range of rows,
// called slots, in every global batch.
type lane struct {
	epoch      int
	firstSlot  int    // first row of the global batch that the lane fills
	slots      int    // number of rows that it fills
	spans      []span // the whole or partial shards, in reading order
	spanStarts []int  // number of rows that the lane reads before each span
}

// A span is a contiguous range of one shard's shuffled rows.
type span struct {
	shard    int
	firstRow int     // start of the span among the shard's shuffled rows
	shuffle  feistel // maps a shuffled row to its original row in the shard
	tweak    uint64  // mixed into the shuffle's keys; differs for each shard and epoch
}

// shuffleShards returns the shards in the random order determined by seed. All epochs share this order.
func (o *streaming) shuffleShards(seed uint64) *shuffledShards {
	random := ordering.NewGenerator("streaming/1", o.digest, seed, 0)
	sh := &shuffledShards{
		streaming:   o,
		rowKeys:     newSharedKeys(&random),
		shardOrder:  newPermutation(o.shards(), &random),
		offsets:     make([]int, o.shards()+1),
		cachedLanes: make([]atomic.Pointer[lane], o.lanes),
	}
	for shuffledIndex := range o.shards() {
		shard := sh.shardOrder.at(shuffledIndex)
		sh.offsets[shuffledIndex+1] = sh.offsets[shuffledIndex] + o.shardSize(shard)
	}
	return sh
}

// sample returns the sample index for the given slot (row of the global batch) in the given epoch and step.
func (sh *shuffledShards) sample(epoch int, layout ordering.SlotLayout, slot, step int) int {
	ln := sh.laneForSlot(epoch, layout, slot)
	indexInLane := ln.rowsBefore(layout, slot, step)

	// Find the span that contains this row, and map the row through its shard's shuffle.
	spanIndex := findInterval(ln.spanStarts, indexInLane)
	s := &ln.spans[spanIndex]
	shuffledRow := s.firstRow + indexInLane - ln.spanStarts[spanIndex]
	rowInShard := s.shuffle.forward(&sh.rowKeys.keys, s.tweak, shuffledRow)
	return sh.firstSample(s.shard) + rowInShard
}

// rowsBefore returns the number of rows that this lane (parallel reader) has read in the epoch by the time it reaches
// the given training step and slot (row of the global batch).
func (ln *lane) rowsBefore(layout ordering.SlotLayout, slot, step int) int {
	inEarlierSteps := step * ln.slots
	if layout.IsFullStep(step) {
		return inEarlierSteps + slot - ln.firstSlot
	}
	// In the epoch's short last step, only some slots have a row.
	rowsBySlot := layout.ShortStepPartition() // ItemsBefore(s) counts that step's rows in slots 0 to s-1
	inLowerSlots := rowsBySlot.ItemsBefore(slot) - rowsBySlot.ItemsBefore(ln.firstSlot)
	return inEarlierSteps + inLowerSlots
}

// laneForSlot returns the lane (sequence of shards) that fills the given batch slot in an epoch, building and caching
// it if necessary. The slot must have at least one sample.
func (sh *shuffledShards) laneForSlot(epoch int, layout ordering.SlotLayout, slot int) *lane {
	laneIndex := sh.laneOf(slot)
	ln := sh.cachedLanes[laneIndex].Load()
	if ln == nil || ln.epoch != epoch {
		ln = sh.buildLane(epoch, layout, laneIndex)
		sh.cachedLanes[laneIndex].Store(ln)
	}
	return ln
}

// buildLane determines which whole or partial shards belong to the lane (parallel reader) at laneIndex, and shuffles
// their reading order for the given epoch.
func (sh *shuffledShards) buildLane(epoch int, layout ordering.SlotLayout, laneIndex int) *lane {
	firstSlot, endSlot := sh.firstSlot(laneIndex), sh.firstSlot(laneIndex+1)
	ln := &lane{epoch: epoch, firstSlot: firstSlot, slots: endSlot - firstSlot}

	// The lane covers the offsets [begin, end). It has one span for each shard that they overlap.
	rowsBySlot := layout.EpochPartition() // divides the offsets evenly among the slots
	begin, end := rowsBySlot.ItemsBefore(firstSlot), rowsBySlot.ItemsBefore(endSlot)
	firstIndex, lastIndex := findInterval(sh.offsets, begin), findInterval(sh.offsets, end-1)
	numSpans := lastIndex - firstIndex + 1

	// Add the spans in random order.
	laneID := -1 - laneIndex // negative, to differ from all shard indices
	spanOrder := newPermutation(numSpans, rand.NewPCG(sh.tweak(epoch, laneID), sh.digest))
	rowsSoFar := 0
	for i := range numSpans {
		shuffledIndex := firstIndex + spanOrder.at(i)
		shard := sh.shardOrder.at(shuffledIndex)
		shardBegin, shardEnd := sh.offsets[shuffledIndex], sh.offsets[shuffledIndex+1]
		spanBegin, spanEnd := max(begin, shardBegin), min(end, shardEnd)
		ln.spans = append(ln.spans, span{
			shard:    shard,
			firstRow: spanBegin - shardBegin,
			shuffle:  newFeistel(shardEnd - shardBegin),
			tweak:    sh.tweak(epoch, shard),
		})
		ln.spanStarts = append(ln.spanStarts, rowsSoFar)
		rowsSoFar += spanEnd - spanBegin
	}
	return ln
}

// tweak hashes epoch and id to a value that selects an independent shuffle. id is a shard index when shuffling a
// shard's rows, and a negative number when shuffling a list of shards, so that the two uses never collide.
func (sh *shuffledShards) tweak(epoch, id int) uint64 {
	// rowKeys.tweak hashes a single integer, so this is hash(hash(epoch) + id).
	epochHash := sh.rowKeys.tweak(epoch)
	return sh.rowKeys.tweak(int(epochHash) + id)
}
