package lanes

import (
	"cmp"
	"slices"
)

// This file computes the startup cost of reading a source with a given number of lanes (parallel readers). Each lane
// reads one unit (a shard, or a set of shards) at a time, and the first batch must wait for one unit of every lane.

// startupCost is the amount of data that must be fetched for the first batch.
type startupCost struct {
	rows, bytes int64 // the totals over all ranks
	rankBytes   int64 // the bytes that a single rank fetches
}

// estimateStartupCost estimates how much data must be fetched before the first batch if the dataset is read with the
// given number of lanes (parallel readers). It assumes the worst case, in which the largest shards are read first.
func (c *sourceLanes) estimateStartupCost(lanes, worldSize int) startupCost {
	if c.Share == 0 { // the source is never read
		return startupCost{}
	}
	lanesPerRank := (lanes + worldSize - 1) / worldSize // rounded up
	linesUp := lanes%worldSize == 0 || worldSize%lanes == 0
	if !linesUp {
		// The lanes fill consecutive parts of the global batch, and a rank's part may start in the middle of a lane's.
		// With 5 lanes on 3 ranks, the second rank reads from 3 lanes rather than 2.
		lanesPerRank++
	}
	return startupCost{
		rows:      sumOfLargestN(c.rowSums, lanes),
		bytes:     sumOfLargestN(c.byteSums, lanes),
		rankBytes: sumOfLargestN(c.byteSums, lanesPerRank),
	}
}

func (c startupCost) plus(d startupCost) startupCost {
	return startupCost{c.rows + d.rows, c.bytes + d.bytes, c.rankBytes + d.rankBytes}
}

func (c startupCost) minus(d startupCost) startupCost {
	return startupCost{c.rows - d.rows, c.bytes - d.bytes, c.rankBytes - d.rankBytes}
}

// growsBeyond reports whether any field of c exceeds both its limit and its previous value. A field that has not
// grown is always accepted, because even the minimum cost may be over the limit.
func (c startupCost) growsBeyond(limit, previous startupCost) bool {
	return c.rows > max(limit.rows, previous.rows) ||
		c.bytes > max(limit.bytes, previous.bytes) ||
		c.rankBytes > max(limit.rankBytes, previous.rankBytes)
}

// cumulativeSizes returns the running totals of the sizes, largest first: [2, 5, 3] gives [0, 5, 8, 10].
func cumulativeSizes[T int | int64](sizes []T) []int64 {
	sums := []int64{0}
	for _, size := range slices.SortedFunc(slices.Values(sizes), func(a, b T) int { return cmp.Compare(b, a) }) {
		sums = append(sums, sums[len(sums)-1]+int64(size))
	}
	return sums
}

// sumOfLargestN returns the sum of the n largest sizes, given the prefix sums computed by cumulativeSizes.
func sumOfLargestN(sums []int64, n int) int64 { return sums[min(n, len(sums)-1)] }
