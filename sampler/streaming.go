package sampler

import (
	"cmp"
	"fmt"

	"github.com/shardfeed/shardfeed/internal/base/intmath"
	"github.com/shardfeed/shardfeed/internal/rows/ordering"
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
// The argument lanes limits the number of lanes, and so the number of shards that all ranks together read at a time;
// 0 means 1,024. If there are more slots than that, each lane supplies 2, 4, 8 or more adjacent slots.
// If those slots belong to two ranks, both ranks read the lane's shards.
//
// Streaming panics if a number is negative or global is 0.
func Streaming(rows []int, global, lanes int) Order {
	checkLanes(global, lanes)
	o := &streaming{shardList: newShardList(rows), global: global, slotsPerLane: 1}
	maxLanes := cmp.Or(lanes, 1024)
	for intmath.CeilDiv(global, o.slotsPerLane) > maxLanes {
		o.slotsPerLane *= 2 // most batch sizes are multiples of a power of 2
	}
	o.lanes = intmath.CeilDiv(global, o.slotsPerLane)
	return o
}

// StreamingEvenly is like [Streaming], but uses exactly the given number of lanes (clamped to between 1 and
// global), and divides the slots evenly among them. If lanes and global are multiples of the number of
// ranks, no two ranks share a lane.
// A pipeline uses it for the order "streaming:auto".
//
// A [Mixture] reads all samples of this order before it repeats any. To make that possible, a rank may read the
// last few samples of an adjacent rank's lanes.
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

// streaming implements the Streaming and StreamingEvenly orders. It divides the shards among parallel readers (lanes),
// each of which fills a fixed range of rows (slots) in every global batch.
type streaming struct {
	shardList         // the shards' boundaries in the dataset
	global       int  // global batch size, which is the number of slots
	lanes        int  // number of lanes
	evenly       bool // created by StreamingEvenly
	slotsPerLane int  // only set by Streaming, where all lanes but the last have this many slots
}

func (o *streaming) RowsPerStep() int    { return o.global }
func (o *streaming) StreamsEvenly() bool { return o.evenly }

func (o *streaming) String() string {
	name := "streaming/1"
	if o.evenly {
		name = "streaming-evenly/1"
	}
	return fmt.Sprintf("%s(%d in %d shards %016x, %d lanes, global batch %d)", name, o.Len(), o.shards(), o.digest, o.lanes, o.global)
}

// laneOf returns the index of the lane (parallel reader) that fills the given slot of the global batch.
func (o *streaming) laneOf(slot int) int {
	if o.evenly {
		return ordering.MulDiv(slot, o.lanes, o.global) // slot*lanes/global, without overflow
	}
	return slot / o.slotsPerLane
}

// firstSlot returns the first slot of the global batch that the given lane (parallel reader) fills. For lane ==
// o.lanes, it returns the global batch size.
func (o *streaming) firstSlot(lane int) int {
	if o.evenly {
		// Rounding up inverts laneOf: 5 slots in 2 lanes belong to lanes 0 0 0 1 1, so lane 1 starts at slot 3.
		return ordering.MulDivCeil(lane, o.global, o.lanes) // lane*global/lanes, rounded up
	}
	return min(lane*o.slotsPerLane, o.global)
}

// layout returns the mapping from positions in an epoch to rows of the global batch. Outside a mixture, this mapping is
// the same in every epoch.
func (o *streaming) layout() ordering.SlotLayout {
	return ordering.SlotLayout{Length: o.Len(), Slots: o.global}
}

func (o *streaming) Epoch(seed uint64, epoch int) func(pos int) int {
	shards := o.shuffleShards(seed)
	layout := o.layout()
	return func(pos int) int {
		ordering.CheckPosition(pos, layout.Length)
		slot, step := layout.SlotAndStep(pos)
		return shards.sample(epoch, layout, slot, step)
	}
}

func (o *streaming) Inverse(seed uint64, epoch int) func(sample int) int {
	shards := o.shuffleShards(seed)
	layout := o.layout()
	return func(sample int) int {
		checkSample(sample, layout.Length)
		return shards.position(epoch, layout, sample)
	}
}

// SlotSequences returns a function that looks up the k-th sample of a slot (row of the global batch), with k counted
// across epochs. Mixtures use it instead of Epoch. If the samples do not divide evenly among the slots, the remainder
// goes to different slots in each epoch, so that all slots advance at the same rate.
func (o *streaming) SlotSequences(seed uint64) ordering.SlotLookup {
	shards := o.shuffleShards(seed)
	return func(slot, k int) int {
		layout, step := ordering.LocateInSlot(o.Len(), o.global, slot, k)
		return shards.sample(layout.Epoch, layout, slot, step)
	}
}
