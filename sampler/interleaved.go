package sampler

import (
	"fmt"
	"math/bits"
	"math/rand/v2"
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
// the skipped rows at the end of the epoch. An epoch opens about len(rows) + lanes shards. If World divides
// both lanes and Global, each rank has its own lanes and opens only their shards.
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
		o.laneLen, o.longer = o.Len()/lanes, o.Len()%lanes
		o.start = o.laneStarts(lanes)
	}
	return o
}

// interleaved implements Interleaved. In this file, an offset is a row index into the concatenation
// of the shuffled shards.
//
// For example, 10 rows in 3 lanes have the offsets 0-3, 4-6 and 7-9. If the lanes start at offsets 0, 5 and 9,
// the epoch reads 0 5 9, 1 6 7, 2 4 8, 3: each lane wraps around to the rows that it skipped.
type interleaved struct {
	shardList       // the shards' boundaries in the dataset
	laneLen   int   // number of rows per lane, rounded down
	longer    int   // number of lanes, at the front, that have one extra row
	start     []int // offset that each lane reads first; its length is the number of lanes
}

// lane returns the range [first, end) of a lane's offsets.
func (o *interleaved) lane(lane int) (first, end int) {
	first = lane*o.laneLen + min(lane, o.longer)
	end = first + o.laneLen
	if lane < o.longer {
		end++
	}
	return first, end
}

// laneStarts returns the offset at which each lane starts. Lanes start at
// different rows of their shards, evenly spread, so that they change shards one
// after the other. It assumes that shards have equal lengths.
//
// For example, if 4 lanes each begin with a whole shard of 100 rows, they skip 0, 25, 50 and 75 rows.
func (o *interleaved) laneStarts(lanes int) []int {
	size := 0 // rows in the largest shard
	for shard := range o.shards() {
		size = max(size, o.shardSize(shard))
	}

	// Sort the lanes by how far into a shard their range begins.
	rowInShard := func(lane int) int {
		first, _ := o.lane(lane)
		return first % size
	}
	sorted := make([]int, lanes)
	for lane := range sorted {
		sorted[lane] = lane
	}
	slices.SortStableFunc(sorted, func(a, b int) int { return rowInShard(a) - rowInShard(b) })

	// The i-th of these should start i/lanes of the way through a shard. Compute the rows to skip for that.
	skips := make([]int, lanes)
	shift := 0 // added to every skip, so that none is negative
	for i, lane := range sorted {
		target := i*(size/lanes) + i*(size%lanes)/lanes // i*size/lanes, without overflow
		skips[lane] = target - rowInShard(lane)
		shift = max(shift, -skips[lane])
	}

	// Convert the skips to offsets, wrapping around within each lane.
	start := make([]int, lanes)
	for lane, skip := range skips {
		first, end := o.lane(lane)
		start[lane] = first + int(uint(skip+shift)%uint(end-first))
	}
	return start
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

// interleavedEpoch is the order of one epoch.
type interleavedEpoch struct {
	*interleaved
	rows       rowKeys      // random keys for shuffling the rows within shards
	order      *permutation // order of the shards
	boundaries []boundary   // start of each shard in this order, then the end of the last
	// lookup narrows the search for an offset's shard. The offsets are cut into blocks of 1<<blockBits rows,
	// about the size of a shard. lookup[b] is the index in boundaries of the shard in which block b starts.
	lookup    []int32
	blockBits int
}

// boundary is the first offset and the first sample of a shard.
type boundary struct{ offset, sample int }

// shuffle shuffles the shards for an epoch, and builds the tables that map offsets to shards.
func (o *interleaved) shuffle(seed uint64, epoch int) *interleavedEpoch {
	random := newGenerator("lanes/1", o.digest, seed, uint64(epoch))
	s := &interleavedEpoch{
		interleaved: o,
		rows:        newRowKeys(&random),
		order:       newPermutation(o.shards(), &random),
		boundaries:  make([]boundary, o.shards()+1),
	}
	for i := range o.shards() {
		shard := s.order.at(i)
		s.boundaries[i].sample = o.firstSample(shard)
		s.boundaries[i+1].offset = s.boundaries[i].offset + o.shardSize(shard)
	}
	s.blockBits = bits.Len(uint(o.Len() / max(1, o.shards())))
	s.lookup = make([]int32, o.Len()>>s.blockBits+2) // one more for a partial block, and one for lookup[block+1]
	i := 0
	for block := range s.lookup {
		blockStart := uint(block) << s.blockBits
		for i+1 < o.shards() && uint(s.boundaries[i+1].offset) <= blockStart {
			i++
		}
		s.lookup[block] = int32(i)
	}
	return s
}

// at returns the sample at a position.
func (s *interleavedEpoch) at(pos int) int {
	checkPosition(pos, s.Len())
	lane := pos % len(s.start)
	first, end := s.lane(lane)
	offset := s.start[lane] + pos/len(s.start)
	if uint(offset) >= uint(end) { // wrap around within the lane; uint, because the sum may overflow int
		offset -= end - first
	}
	// Binary search for the shard that contains the offset.
	block := offset >> s.blockBits
	i, last := s.lookup[block], s.lookup[block+1]
	for i < last {
		if middle := (i + last + 1) / 2; s.boundaries[middle].offset <= offset {
			i = middle
		} else {
			last = middle - 1
		}
	}
	// Shuffle the row within that shard. A network is a keyed permutation of the given number of rows.
	begin := s.boundaries[i]
	shuffle := newNetwork(s.boundaries[i+1].offset - begin.offset)
	return begin.sample + shuffle.forward(&s.rows.keys, s.rows.tweak(begin.sample), offset-begin.offset)
}

// inverse returns the position of a sample, by undoing the steps of at.
func (s *interleavedEpoch) inverse(sample int) int {
	checkSample(sample, s.Len())
	shard := s.shardOf(sample)
	begin := s.firstSample(shard)
	shuffle := newNetwork(s.shardSize(shard))
	row := shuffle.backward(&s.rows.keys, s.rows.tweak(begin), sample-begin)
	offset := s.boundaries[s.order.inverse(shard)].offset + row

	// Find the lane that contains the offset. First assume that it follows all the longer lanes, and subtract
	// their extra rows.
	lane := (offset - s.longer) / s.laneLen
	if lane < s.longer { // it is one of the longer lanes after all
		lane = offset / (s.laneLen + 1)
	}
	if offset < s.start[lane] { // the lane reads this row after wrapping around
		first, end := s.lane(lane)
		offset += end - first
	}
	indexInLane := offset - s.start[lane]
	return indexInLane*len(s.start) + lane
}

// rowKeys holds the keys of the Feistel network (see Shuffled) that shuffles the rows within each shard.
// All shards share the keys. A per-shard value, the tweak, is mixed in to give each its own permutation.
type rowKeys struct {
	keys keys
	salt [2]uint64
}

func newRowKeys(random *rand.PCG) (k rowKeys) {
	k.keys.draw(maxPairs, random)
	k.salt = [2]uint64{random.Uint64(), random.Uint64() | 1}
	return k
}

// tweak returns the tweak of the shard that starts with the sample.
func (k *rowKeys) tweak(sample int) uint64 {
	high, low := bits.Mul64(uint64(sample)^k.salt[0], k.salt[1])
	return high ^ low
}
