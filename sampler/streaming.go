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
	for ceilDiv(global, o.width) > cmp.Or(lanes, 1024) {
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
	return &streaming{shardList: newShardList(rows), global: global, lanes: max(1, min(lanes, global))}
}

func checkLanes(global, lanes int) {
	if global < 1 || lanes < 0 {
		panic(fmt.Sprintf("sampler: invalid global batch size %d or number of lanes %d: "+
			"the batch size must be at least 1, and lanes must not be negative", global, lanes))
	}
}

// streaming implements Streaming and StreamingEvenly. In this file, an offset is a row index into the
// concatenation of the shuffled shards. A grid divides the offsets among the slots.
type streaming struct {
	shardList
	global int
	lanes  int
	width  int // slots per lane (the last lane may have fewer); 0 for StreamingEvenly
}

func (o *streaming) slots() int { return o.global }
func (o *streaming) even() bool { return o.width == 0 }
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
		return mulDiv(slot, o.lanes, o.global)
	}
	return slot / o.width
}

// firstSlot returns the first slot of a lane. For lane == o.lanes, it returns the number of slots.
func (o *streaming) firstSlot(lane int) int {
	if o.even() {
		return grid{n: o.global, slots: o.lanes}.inLowerSlots(lane)
	}
	return min(lane*o.width, o.global)
}

func (o *streaming) Epoch(seed uint64, epoch int) func(pos int) int {
	sh, g := o.shuffledShards(seed), o.grid()
	return func(pos int) int {
		checkPosition(pos, g.n)
		return sh.sample(epoch, g, g.slot(pos), pos/g.slots)
	}
}

func (o *streaming) Inverse(seed uint64, epoch int) func(sample int) int {
	sh, g := o.shuffledShards(seed), o.grid()
	return func(sample int) int {
		checkSample(sample, g.n)
		// Undo the shuffle within the shard, and find the lane that contains the row.
		shard := interval(o.first, sample)
		w := newNetwork(o.first[shard+1] - o.first[shard])
		row := w.backward(&sh.rows.keys, sh.tweak(epoch, shard), sample-o.first[shard])
		offset := sh.offsets[sh.order.inverse(shard)] + row
		ln := sh.lane(epoch, g, mulDiv(offset, g.slots, g.n))

		// The row is the lane's k-th sample. The lane supplies ln.width samples to each full step.
		i := slices.IndexFunc(ln.spans, func(s span) bool { return s.shard == shard })
		k := ln.starts[i] + row - ln.spans[i].row
		fullSteps := g.n / g.slots
		if k < fullSteps*ln.width {
			step, slot := k/ln.width, ln.slot+k%ln.width
			return step*g.slots + slot
		}
		// The sample is in the short last step.
		laneStart := fullSteps*g.slots + g.last().inLowerSlots(ln.slot)
		return laneStart + k - fullSteps*ln.width
	}
}

func (o *streaming) endless(seed uint64) func(slot, k int) int {
	sh := o.shuffledShards(seed)
	return func(slot, k int) int {
		g, step := o.grid().after(slot, k)
		return sh.sample(g.turn, g, slot, step) // g.turn is the epoch
	}
}

// shuffledShards holds the order of the shards for one seed.
type shuffledShards struct {
	*streaming
	rows    rowKeys
	order   *permutation
	offsets []int                  // first offset of each shard in this order, followed by the total number of rows
	recent  []atomic.Pointer[lane] // cache of each lane's most recently used epoch
}

func (o *streaming) shuffledShards(seed uint64) *shuffledShards {
	random := newGenerator("streaming/1", o.digest, seed, 0)
	sh := &shuffledShards{streaming: o, rows: newRowKeys(&random), order: newPermutation(o.shards(), &random)}
	sh.offsets = make([]int, o.shards()+1)
	sh.recent = make([]atomic.Pointer[lane], o.lanes)
	for i := range o.shards() {
		shard := sh.order.at(i)
		sh.offsets[i+1] = sh.offsets[i] + o.first[shard+1] - o.first[shard]
	}
	return sh
}

// tweak returns a hash of epoch and i that selects a permutation. i is a shard index for shuffling
// that shard's rows, or the complement of a lane index for shuffling that lane's shards.
func (sh *shuffledShards) tweak(epoch, i int) uint64 {
	return sh.rows.tweak(int(sh.rows.tweak(epoch)) + i)
}

// sample returns what a slot reads in a step.
func (sh *shuffledShards) sample(epoch int, g grid, slot, step int) int {
	ln := sh.lane(epoch, g, slot)
	k := step*ln.width + slot - ln.slot // index among the lane's samples
	if g.n-step*g.slots < g.slots {
		// In the short last step, only some slots have a sample.
		k = step*ln.width + g.last().inLowerSlots(slot) - g.last().inLowerSlots(ln.slot)
	}
	i := interval(ln.starts, k)
	s := &ln.spans[i]
	return sh.first[s.shard] + s.forward(&sh.rows.keys, s.tweak, s.row+k-ln.starts[i])
}

// A lane lists the rows that a range of adjacent slots reads in one epoch.
type lane struct {
	epoch       int
	slot, width int // the first slot and the number of slots
	spans       []span
	starts      []int // the number of samples before each span
}

// A span is the part of one shard that belongs to a lane.
type span struct {
	shard   int
	row     int // start of the span among the shard's shuffled rows
	network     // shuffles the shard's rows
	tweak   uint64
}

// lane returns the lane that supplies a slot in an epoch. The slot must have at least one sample.
func (sh *shuffledShards) lane(epoch int, g grid, slot int) *lane {
	number := sh.laneOf(slot)
	if ln := sh.recent[number].Load(); ln != nil && ln.epoch == epoch {
		return ln
	}
	ln := &lane{epoch: epoch, slot: sh.firstSlot(number), width: sh.firstSlot(number+1) - sh.firstSlot(number)}
	// The lane covers the offsets [begin, end), which overlap n shards. Visit those in random order.
	begin, end := g.inLowerSlots(ln.slot), g.inLowerSlots(ln.slot+ln.width)
	first := interval(sh.offsets, begin)
	n := interval(sh.offsets, end-1) + 1 - first
	order := newPermutation(n, rand.NewPCG(sh.tweak(epoch, ^number), sh.digest))
	start := 0
	for k := range n {
		i := first + order.at(k)
		shard := sh.order.at(i)
		from := max(begin, sh.offsets[i])
		ln.spans = append(ln.spans, span{
			shard:   shard,
			row:     from - sh.offsets[i],
			network: newNetwork(sh.offsets[i+1] - sh.offsets[i]),
			tweak:   sh.tweak(epoch, shard),
		})
		ln.starts = append(ln.starts, start)
		start += min(end, sh.offsets[i+1]) - from
	}
	sh.recent[number].Store(ln)
	return ln
}

// interval returns the index of the last start that is at most x.
func interval(starts []int, x int) int {
	next, _ := slices.BinarySearch(starts, x+1)
	return next - 1
}
