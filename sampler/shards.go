package sampler

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
)

// shardList describes the shards that have rows. Empty ones don't change an order.
type shardList struct {
	first  []int  // first sample of each shard, then the number of samples
	digest uint64 // hash of the shards' rows
}

func newShardList(rows []int) shardList {
	l, digest := shardList{first: make([]int, 1, len(rows)+1)}, sha256.New()
	for shard, n := range rows {
		if n < 0 {
			panic(fmt.Sprintf("sampler: shard %d has a negative row count %d", shard, n))
		}
		if n > 0 {
			l.first = append(l.first, checkLength(l.Len()+n))
			digest.Write(binary.BigEndian.AppendUint64(nil, uint64(n)))
		}
	}
	l.digest = binary.BigEndian.Uint64(digest.Sum(nil))
	return l
}

func (l *shardList) shards() int { return len(l.first) - 1 }
func (l *shardList) Len() int    { return l.first[len(l.first)-1] }
