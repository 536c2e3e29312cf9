package lanes

import (
	"cmp"
	"math"
	"slices"
)

// This file chooses how many lanes each source gets. A lane reads one unit at a time, which is a shard or a
// set of shards that must be fetched together. More lanes shuffle better, but the first batch must wait for
// one unit of every lane. So lanes are added greedily until that cost reaches a limit.

// RankBytes is the maximum number of bytes that a rank should download for its first batch.
const RankBytes = 2_000_000_000

const (
	firstBatchDivisor = 4    // the first batch may need 1/4 of the rows and bytes
	maxLanes          = 1024 // the maximum target, unless the world size is larger
	enoughLanes       = 64   // this many lanes shuffle sorted data well enough for training
)

// Source is data that gets lanes of its own.
type Source struct {
	Share float64 // the source's fraction of all samples
	Rows  []int   // the number of rows in each unit
	Bytes []int64 // the size of each unit, in any order; nil if the source has no files
}

// Choose returns the number of lanes for each source, at least 1. global is the size of the global
// batch, and world the number of ranks.
func Choose(sources []Source, global, world int) []int {
	var all []*choice     // each source, with its current and its wanted number of lanes
	var total, spent cost // the cost of all data, and of the lanes chosen so far
	for _, s := range sources {
		c := &choice{Source: s, lanes: 1, rowSums: cumulativeSizes(s.Rows), byteSums: cumulativeSizes(s.Bytes)}
		c.wanted = targetLanes(s, global, world)
		total = total.plus(c.cost(math.MaxInt32, 1)) // unlimited lanes need every unit
		spent = spent.plus(c.cost(1, world))
		all = append(all, c)
	}
	limit := cost{rows: total.rows / firstBatchDivisor, bytes: total.bytes / firstBatchDivisor, rankBytes: RankBytes}
	if limit.bytes > 0 && len(sources) > 1 {
		limit.rows = math.MaxInt64 // rows of different sources are not comparable, so limit only the bytes
	}
	for c := neediest(all); c != nil; c = neediest(all) {
		next := min(global, nextLaneCount(c.lanes, world))
		extra := c.cost(next, world).minus(c.cost(c.lanes, world))
		newCost := spent.plus(extra)
		if newCost.exceeds(limit, spent) {
			c.wanted = c.lanes // stop adding lanes to this source
			continue
		}
		c.lanes = next
		spent = newCost
	}
	chosen := make([]int, len(all))
	for i, c := range all {
		chosen[i] = c.lanes
	}
	return chosen
}

// targetLanes returns the number of lanes that a source should get if cost is no obstacle: one for each of its
// rows in the global batch, and at least one per rank.
func targetLanes(s Source, global, world int) int {
	if s.Share == 0 {
		return 1
	}
	rowsPerBatch := int(math.Ceil(s.Share * float64(min(global, maxLanes))))
	return min(global, max(world, rowsPerBatch))
}

// TooFew reports whether the total number of lanes is too small to shuffle sorted data well.
func TooFew(lanes, global int) bool { return lanes < min(enoughLanes, global) }

// choice is the state of one source during Choose.
type choice struct {
	Source
	lanes, wanted     int     // the current and the target number of lanes
	rowSums, byteSums []int64 // element n is the total size of the n largest units
}

// neediest returns the source with the largest share per lane, among those that want more lanes, or nil.
func neediest(all []*choice) (best *choice) {
	for _, c := range all {
		if c.lanes >= c.wanted {
			continue
		}
		// This compares Share/lanes without dividing.
		if best == nil || c.Share*float64(best.lanes) > best.Share*float64(c.lanes) {
			best = c
		}
	}
	return best
}

// nextLaneCount returns the next number above lanes that is a divisor or a multiple of world, so that lanes and
// ranks line up. For a world size of 6, the sequence is 1, 2, 3, 6, 12, 18. If that would more than double the
// lanes, it doubles them instead: for a world size of 7, the sequence is 1, 2, 4, 7, 14.
func nextLaneCount(lanes, world int) int {
	if lanes >= world {
		return lanes + world
	}
	next := lanes + 1
	for world%next != 0 && next < 2*lanes {
		next++
	}
	return next
}

// cost is the amount of data that must be fetched for the first batch.
type cost struct {
	rows, bytes int64 // the totals over all ranks
	rankBytes   int64 // the bytes that a single rank fetches
}

// cost returns the source's cost in the worst case, where the lanes begin with its largest units.
func (c *choice) cost(lanes, world int) cost {
	if c.Share == 0 {
		return cost{}
	}
	lanesPerRank := (lanes + world - 1) / world
	linesUp := lanes%world == 0 || world%lanes == 0
	if !linesUp {
		// A rank's part of the batch may start in the middle of a lane. With 5 lanes on 3 ranks, the second rank
		// reads from 3 lanes rather than 2.
		lanesPerRank++
	}
	return cost{
		rows:      sumOfLargestN(c.rowSums, lanes),
		bytes:     sumOfLargestN(c.byteSums, lanes),
		rankBytes: sumOfLargestN(c.byteSums, lanesPerRank),
	}
}

func (c cost) plus(d cost) cost {
	return cost{c.rows + d.rows, c.bytes + d.bytes, c.rankBytes + d.rankBytes}
}

func (c cost) minus(d cost) cost {
	return cost{c.rows - d.rows, c.bytes - d.bytes, c.rankBytes - d.rankBytes}
}

// exceeds reports whether any field of c is above both the limit and its previous value. The second condition
// matters because the initial single lane per source may already exceed the limit.
func (c cost) exceeds(limit, before cost) bool {
	return c.rows > max(limit.rows, before.rows) ||
		c.bytes > max(limit.bytes, before.bytes) ||
		c.rankBytes > max(limit.rankBytes, before.rankBytes)
}

// cumulativeSizes returns the running totals of the sizes, largest first: [2, 5, 3] gives [0, 5, 8, 10].
func cumulativeSizes[T int | int64](sizes []T) []int64 {
	sums := []int64{0}
	for _, size := range slices.SortedFunc(slices.Values(sizes), func(a, b T) int { return cmp.Compare(b, a) }) {
		sums = append(sums, sums[len(sums)-1]+int64(size))
	}
	return sums
}

// sumOfLargestN returns the sum of the n largest sizes, from a result of cumulativeSizes.
func sumOfLargestN(sums []int64, n int) int64 { return sums[min(n, len(sums)-1)] }
