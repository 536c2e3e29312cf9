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
// The seed shuffles the shards once. They are laid end to end, and split into a lane for each slot
// of the global batch. [Distributed] gives a rank neighbouring slots. In each epoch, a lane reads
// its shards one after the other in a new order, and shuffles their rows.
//
// All ranks together read at most lanes shards at a time; 0 means 1,024. In a larger batch, 2, 4,
// 8 or more slots share a lane. If the slots of a lane go to two ranks, both read its shards.
//
// Streaming panics if a number is negative or global is 0.
func Streaming(rows []int, global, lanes int) Order {
	checkLanes(global, lanes)
	o := &streaming{shardList: newShardList(rows), global: global, width: 1}
	for steps(global, o.width) > cmp.Or(lanes, 1024) {
		o.width *= 2 // most batch sizes are multiples of a power of 2
	}
	o.lanes = steps(global, o.width)
	return o
}

// StreamingEvenly is [Streaming] with exactly that many lanes, from 1 up to global, which share the
// slots evenly. If lanes and global are multiples of the number of ranks, no lane goes to two ranks.
// A pipeline uses it for the order "streaming:auto".
//
// In a [Mixture], no sample of this order comes twice before all have come once. For that, the
// last few samples of its epoch may go to a neighbouring rank.
func StreamingEvenly(rows []int, global, lanes int) Order {
	checkLanes(global, lanes)
	return &streaming{shardList: newShardList(rows), global: global, lanes: max(1, min(lanes, global))}
}

func checkLanes(global, lanes int) {
	if global < 1 || lanes < 0 {
		panic(fmt.Sprintf("sampler: invalid global batch size %d or number of lanes %d: the batch size must be at least 1, and lanes must not be negative", global, lanes))
	}
}

// streaming is the order that Streaming returns. An offset is an index into the shuffled shards,
// laid end to end.
type streaming struct {
	shardList
	global int
	lanes  int
	width  int // slots in each lane but the last, or 0 if the lanes share them evenly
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

// laneOf returns the number of the lane that has a slot.
func (o *streaming) laneOf(slot int) int {
	if o.even() {
		return mulDiv(slot, o.lanes, o.global)
	}
	return slot / o.width
}

// firstSlot returns the first slot of a lane. After the last lane comes the size of the batch.
func (o *streaming) firstSlot(lane int) int {
	if o.even() {
		return grid{n: o.global, slots: o.lanes}.before(lane)
	}
	return min(lane*o.width, o.global)
}

func (o *streaming) Epoch(seed uint64, epoch int) func(pos int) int {
	l, g := o.shuffledShards(seed), o.grid()
	return func(pos int) int {
		checkPosition(pos, g.n)
		return l.sample(epoch, g, g.slot(pos), pos/g.slots)
	}
}

func (o *streaming) Inverse(seed uint64, epoch int) func(sample int) int {
	l, g := o.shuffledShards(seed), o.grid()
	return func(sample int) int {
		checkSample(sample, g.n)
		shard := interval(o.first, sample)
		w := newNetwork(o.first[shard+1] - o.first[shard])
		row := w.backward(&l.rows.keys, l.tweak(epoch, shard), sample-o.first[shard])
		a := l.lane(epoch, g, mulDiv(l.offsets[l.order.inverse(shard)]+row, g.slots, g.n))
		i := slices.IndexFunc(a.spans, func(s span) bool { return s.shard == shard })
		k, whole := a.starts[i]+row-a.spans[i].row, g.n/g.slots
		if k < whole*a.width {
			return k/a.width*g.slots + a.slot + k%a.width
		}
		return whole*g.slots + g.last().before(a.slot) + k - whole*a.width
	}
}

func (o *streaming) endless(seed uint64) func(slot, k int) int {
	l := o.shuffledShards(seed)
	return func(slot, k int) int {
		g, step := o.grid().after(slot, k)
		return l.sample(g.turn, g, slot, step)
	}
}

// shuffledShards is the shards in the order of a seed.
type shuffledShards struct {
	*streaming
	rows    rowKeys
	order   *permutation
	offsets []int                  // the first offset of each shard in this order, then the end
	recent  []atomic.Pointer[lane] // each lane in the epoch that was read last
}

func (o *streaming) shuffledShards(seed uint64) *shuffledShards {
	random := newGenerator("streaming/1", o.digest, seed, 0)
	l := &shuffledShards{streaming: o, rows: newRowKeys(&random), order: newPermutation(o.shards(), &random)}
	l.offsets, l.recent = make([]int, o.shards()+1), make([]atomic.Pointer[lane], o.lanes)
	for i := range o.shards() {
		shard := l.order.at(i)
		l.offsets[i+1] = l.offsets[i] + o.first[shard+1] - o.first[shard]
	}
	return l
}

func (l *shuffledShards) tweak(epoch, i int) uint64 {
	return l.rows.tweak(int(l.rows.tweak(epoch)) + i)
}

// sample returns what a slot reads in a step.
func (l *shuffledShards) sample(epoch int, g grid, slot, step int) int {
	a := l.lane(epoch, g, slot)
	k := step*a.width + slot - a.slot
	if g.n-step*g.slots < g.slots {
		k = step*a.width + g.last().before(slot) - g.last().before(a.slot)
	}
	i := interval(a.starts, k)
	s := &a.spans[i]
	return l.first[s.shard] + s.forward(&l.rows.keys, s.tweak, s.row+k-a.starts[i])
}

// lane is what some neighbouring slots read in an epoch.
type lane struct {
	epoch       int
	slot, width int // the first slot, and their number
	spans       []span
	starts      []int // the number of samples before each span
}

// span is the shuffled rows of a shard, from one row on.
type span struct {
	shard, row int
	network
	tweak uint64
}

// lane returns the lane of a slot that has samples.
func (l *shuffledShards) lane(epoch int, g grid, slot int) *lane {
	number := l.laneOf(slot)
	if a := l.recent[number].Load(); a != nil && a.epoch == epoch {
		return a
	}
	a := &lane{epoch: epoch, slot: l.firstSlot(number), width: l.firstSlot(number+1) - l.firstSlot(number)}
	begin, end := g.before(a.slot), g.before(a.slot+a.width)
	first := interval(l.offsets, begin)
	n := interval(l.offsets, end-1) + 1 - first
	order, start := newPermutation(n, rand.NewPCG(l.tweak(epoch, ^number), l.digest)), 0
	for k := range n {
		i := first + order.at(k)
		shard, from := l.order.at(i), max(begin, l.offsets[i])
		a.spans = append(a.spans, span{shard, from - l.offsets[i], newNetwork(l.offsets[i+1] - l.offsets[i]), l.tweak(epoch, shard)})
		a.starts = append(a.starts, start)
		start += min(end, l.offsets[i+1]) - from
	}
	l.recent[number].Store(a)
	return a
}

// interval returns the index of the last start that is at most x.
func interval(starts []int, x int) int {
	next, _ := slices.BinarySearch(starts, x+1)
	return next - 1
}
