package sampler

import (
	"fmt"
	"slices"
)

// Interleaved returns an order that shuffles shards and their rows, but reads
// from only a few shards at a time. Use it if the data is too large for memory.
// Otherwise Shuffled mixes better.
//
// rows holds the number of rows of each shard, which may be 0. Samples are
// numbered consecutively across the shards: sample 0 is the first row of the first shard.
//
// In each epoch, the shards are shuffled and concatenated, and the result is cut into equally long
// pieces, called lanes. The order reads the lanes round-robin, so each batch has rows from all lanes,
// and one shard per lane is open at a time.
//
// To avoid opening many shards at the same moment, each lane starts partway through a shard, and reads
// the skipped rows at the end of the epoch. An epoch opens about len(rows) + lanes shards. If the world size
// divides both lanes and the global batch size, each rank has its own lanes and opens only their shards.
//
// More lanes mix better, but keep more shards in memory. If lanes is 0, it is
// 128. There are never more lanes than shards.
//
// Starting an epoch takes about 30 ns and 20 bytes for each shard. Reading a
// position takes about twice as long as with Shuffled. Interleaved panics if a
// number is negative.
func Interleaved(rows []int, lanes int) Order {
	if lanes < 0 {
		panic(fmt.Sprintf("sampler: the lanes argument of Interleaved must not be negative, but got %d", lanes))
	}
	o := &interleaved{shardList: newShardList(rows)}
	if lanes == 0 {
		lanes = 128
	}
	lanes = min(lanes, o.shards())
	if lanes > 0 {
		o.laneLen, o.longerLanes = o.Len()/lanes, o.Len()%lanes
		o.start = o.staggeredStarts(lanes)
	}
	return o
}

// interleaved implements Interleaved. In this file, an offset is a row index into the concatenation
// of the shuffled shards.
//
// For example, 10 rows in 3 lanes have the offsets 0-3, 4-6 and 7-9. If the lanes start at offsets 0, 5 and 9,
// the epoch reads 0 5 9, 1 6 7, 2 4 8, 3: each lane wraps around to the rows that it skipped.
type interleaved struct {
	shardList         // the shards' boundaries in the dataset
	laneLen     int   // number of rows per lane, rounded down
	longerLanes int   // number of lanes, at the front, that have one extra row
	start       []int // offset that each lane reads first; its length is the number of lanes
}

// laneRange returns the range [first, end) of rows that a lane (parallel reader) covers in the concatenated shards.
func (o *interleaved) laneRange(lane int) (first, end int) {
	first = lane*o.laneLen + min(lane, o.longerLanes)
	end = first + o.laneLen
	if lane < o.longerLanes {
		end++
	}
	return first, end
}

// staggeredStarts returns the row offset at which each lane (parallel reader) starts. The offsets are staggered so that
// the lanes do not all open new shards at once, assuming that the shards are equal in size.
//
// For example, if 4 lanes each begin with a whole shard of 100 rows, they skip 0, 25, 50 and 75 rows.
func (o *interleaved) staggeredStarts(lanes int) []int {
	skips := o.rowsToSkip(lanes)
	shift := max(0, -slices.Min(skips)) // added to every skip, so that none is negative
	starts := make([]int, lanes)
	for lane, skip := range skips {
		first, end := o.laneRange(lane)
		starts[lane] = first + int(uint(skip+shift)%uint(end-first)) // wraps around within the lane; uint avoids overflow
	}
	return starts
}

// rowsToSkip returns how many rows each lane (parallel reader) should initially skip so that the lanes reach shard
// boundaries at evenly spaced times. A count is negative if the ideal start lies before the lane's first row.
func (o *interleaved) rowsToSkip(lanes int) []int {
	shardSize := 0 // rows in the largest shard
	for shard := range o.shards() {
		shardSize = max(shardSize, o.shardSize(shard))
	}

	// Sort the lanes by how far into a shard they begin.
	rowInShard := func(lane int) int {
		first, _ := o.laneRange(lane)
		return first % shardSize
	}
	sorted := make([]int, lanes)
	for lane := range sorted {
		sorted[lane] = lane
	}
	slices.SortStableFunc(sorted, func(a, b int) int { return rowInShard(a) - rowInShard(b) })

	// The i-th of these should start i/lanes of the way through a shard.
	skips := make([]int, lanes)
	for i, lane := range sorted {
		idealRow := i*(shardSize/lanes) + i*(shardSize%lanes)/lanes // i*shardSize/lanes, without overflow
		skips[lane] = idealRow - rowInShard(lane)
	}
	return skips
}

// offsetAt converts pos, a position in the epoch's reading order, to a row offset in the concatenated shards.
func (o *interleaved) offsetAt(pos int) int {
	lane, indexInLane := pos%len(o.start), pos/len(o.start)
	first, end := o.laneRange(lane)
	offset := o.start[lane] + indexInLane
	if uint(offset) >= uint(end) { // wrap around within the lane; uint, because the sum may overflow int
		offset -= end - first
	}
	return offset
}

// positionOf converts a row offset in the concatenated shards to its position in the epoch. It is the inverse of
// offsetAt.
func (o *interleaved) positionOf(offset int) int {
	lane := o.laneOf(offset)
	indexInLane := offset - o.start[lane]
	if indexInLane < 0 { // the lane reads this row after wrapping around
		first, end := o.laneRange(lane)
		indexInLane += end - first
	}
	return indexInLane*len(o.start) + lane
}

// laneOf returns the index of the lane (parallel reader) that covers the given row offset in the concatenated shards.
func (o *interleaved) laneOf(offset int) int {
	endOfLonger := o.longerLanes * (o.laneLen + 1)
	if offset < endOfLonger {
		return offset / (o.laneLen + 1)
	}
	return o.longerLanes + (offset-endOfLonger)/o.laneLen
}

func (o *interleaved) String() string {
	return fmt.Sprintf("lanes/1(%d in %d shards %016x, %d lanes)", o.Len(), o.shards(), o.digest, len(o.start))
}

func (o *interleaved) Epoch(seed uint64, epoch int) func(pos int) int {
	return o.shuffle(seed, epoch).at
}

func (o *interleaved) Inverse(seed uint64, epoch int) func(sample int) int {
	return o.shuffle(seed, epoch).inverse
}
