package sampler

import (
	"math/bits"

	"github.com/shardfeed/shardfeed/internal/rows/ordering"
)

// interleavedEpoch is one epoch of an [Interleaved] order. The epoch shuffles the shards and concatenates them.
// An offset is a row index into that concatenation.
//
// A position (an index into the epoch) becomes a sample (an index into the dataset) in three steps. The position
// gives an offset (interleaved.offsetAt), the offset gives a shard and a row in it, and the shard's own permutation
// shuffles that row.
type interleavedEpoch struct {
	*interleaved
	rowKeys    sharedKeys   // random keys for shuffling the rows within shards
	shardOrder *permutation // maps an index in the shuffled order to its shard
	starts     []shardStart // in shuffled order, with a final entry for the end offset

	// To find an offset's shard quickly, the offsets are cut into blocks of 1<<blockBits rows, about the size
	// of a shard. blockIndex holds the shuffled index of the shard in which each block starts.
	blockIndex []int32
	blockBits  int
}

// A shardStart holds the first offset and the first sample of a shard.
type shardStart struct{ offset, sample int }

// shuffle shuffles the shards, and returns the resulting sampling order for the given seed and epoch.
func (o *interleaved) shuffle(seed uint64, epoch int) *interleavedEpoch {
	// "lanes/1" is this order's name in saved states, and digest is a hash of the shard sizes.
	random := ordering.NewGenerator("lanes/1", o.digest, seed, uint64(epoch))
	e := &interleavedEpoch{
		interleaved: o,
		rowKeys:     newSharedKeys(&random),
		shardOrder:  newPermutation(o.shards(), &random),
		starts:      make([]shardStart, o.shards()+1),
	}
	offset := 0
	for shuffledIndex := range o.shards() {
		shard := e.shardOrder.at(shuffledIndex)
		e.starts[shuffledIndex] = shardStart{offset: offset, sample: o.firstSample(shard)}
		offset += o.shardSize(shard)
	}
	e.starts[o.shards()].offset = offset // the end of the last shard
	e.buildBlockIndex()
	return e
}

// buildBlockIndex builds the lookup table that speeds up finding the shard for a row offset. The table records the
// shard in which each fixed-size block of rows begins.
func (e *interleavedEpoch) buildBlockIndex() {
	meanShardSize := e.Len() / max(1, e.shards())
	e.blockBits = bits.Len(uint(meanShardSize))
	wholeBlocks := e.Len() >> e.blockBits
	// Add an entry for a final partial block, and another because shuffledIndexOf also reads the entry of the next
	// block.
	e.blockIndex = make([]int32, wholeBlocks+2)
	shuffledIndex := 0
	for block := range e.blockIndex {
		blockStart := uint(block) << e.blockBits
		for shuffledIndex+1 < e.shards() && uint(e.starts[shuffledIndex+1].offset) <= blockStart {
			shuffledIndex++
		}
		e.blockIndex[block] = int32(shuffledIndex)
	}
}

// shuffledIndexOf finds the shard that contains the given row offset, and returns its index in the shuffled shard
// order. It uses e.blockIndex to narrow the binary search.
func (e *interleavedEpoch) shuffledIndexOf(offset int) int32 {
	block := offset >> e.blockBits
	first, last := e.blockIndex[block], e.blockIndex[block+1]
	for first < last {
		if middle := (first + last + 1) / 2; e.starts[middle].offset <= offset {
			first = middle
		} else {
			last = middle - 1
		}
	}
	return first
}

// at returns the sample index at position pos of the epoch.
func (e *interleavedEpoch) at(pos int) int {
	ordering.CheckPosition(pos, e.Len())
	offset := e.offsetAt(pos)
	shuffledIndex := e.shuffledIndexOf(offset)
	start := e.starts[shuffledIndex]
	rowShuffle := newFeistel(e.starts[shuffledIndex+1].offset - start.offset) // a keyed permutation of the shard's rows
	shardTweak := e.rowKeys.tweak(start.sample)                               // gives each shard a different permutation
	return start.sample + rowShuffle.forward(&e.rowKeys.keys, shardTweak, offset-start.offset)
}

// inverse returns the position at which the epoch reads sample. It is the inverse of e.at.
func (e *interleavedEpoch) inverse(sample int) int {
	checkSample(sample, e.Len())
	shard := e.shardOf(sample)
	firstSample := e.firstSample(shard)
	rowShuffle := newFeistel(e.shardSize(shard))
	offsetInShard := rowShuffle.backward(&e.rowKeys.keys, e.rowKeys.tweak(firstSample), sample-firstSample)
	shuffledIndex := e.shardOrder.inverse(shard)
	return e.positionOf(e.starts[shuffledIndex].offset + offsetInShard)
}
