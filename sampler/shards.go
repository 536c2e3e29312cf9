package sampler

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
)

// A shardList holds the boundaries of a dataset's shards: ranges of consecutive rows that an order keeps
// together. Empty shards are omitted, so they do not affect the order.
type shardList struct {
	first  []int  // first sample of each shard, followed by the total number of samples
	digest uint64 // hash of the shards' row counts
}

// newShardList returns the boundaries of shards with the given row counts. It panics if a count is
// negative, or if their sum overflows.
func newShardList(rows []int) shardList {
	l := shardList{first: make([]int, 1, len(rows)+1)}
	digest := sha256.New()
	for shard, n := range rows {
		if n < 0 {
			panic(fmt.Sprintf("sampler: shard %d has a negative row count %d", shard, n))
		}
		if n > 0 {
			l.first = append(l.first, checkLength(l.Len()+n)) // an overflow makes the sum negative, which panics
			digest.Write(binary.BigEndian.AppendUint64(nil, uint64(n)))
		}
	}
	l.digest = binary.BigEndian.Uint64(digest.Sum(nil))
	return l
}

// shardSize returns the number of rows in a shard.
func (l *shardList) shardSize(shard int) int { return l.first[shard+1] - l.first[shard] }

func (l *shardList) shards() int { return len(l.first) - 1 }
func (l *shardList) Len() int    { return l.first[len(l.first)-1] }

// firstSample returns the sample index of a shard's first row.
func (l *shardList) firstSample(shard int) int { return l.first[shard] }

// shardOf returns the index of the shard that contains a sample.
func (l *shardList) shardOf(sample int) int { return findInterval(l.first, sample) }
