package lanes

import (
	"cmp"
	"math"
	"slices"
)

// RankBytes is the most that a rank downloads for its first batch.
const RankBytes = 2_000_000_000

const (
	firstBatchDivisor = 4    // the first batch may need 1/4 of the rows and bytes
	maxLanes          = 1024 // unless there are more ranks
	enoughLanes       = 64   // to train well on sorted data
)

// Source is data that gets lanes of its own.
type Source struct {
	Share float64 // of all samples
	Rows  []int   // of each unit
	Bytes []int64 // of each unit, in any order; nil if nothing is stored
}

// Choose returns the number of lanes for each source, at least 1. global is the size of the global
// batch, and world the number of ranks.
func Choose(sources []Source, global, world int) []int {
	var all []*choice
	var limit, spent cost
	for _, s := range sources {
		c := &choice{Source: s, lanes: 1, rows: sumsOfLargest(s.Rows), bytes: sumsOfLargest(s.Bytes)}
		c.wanted = min(global, max(world, int(math.Ceil(s.Share*float64(min(global, maxLanes))))))
		if s.Share == 0 {
			c.wanted = 1
		}
		limit = limit.plus(c.cost(math.MaxInt32, 1), 1)
		spent = spent.plus(c.cost(1, world), 1)
		all = append(all, c)
	}
	limit = cost{rows: limit.rows / firstBatchDivisor, bytes: limit.bytes / firstBatchDivisor, rankBytes: RankBytes}
	if limit.bytes > 0 && len(sources) > 1 {
		limit.rows = math.MaxInt64 // the rows of different sources don't compare
	}
	for c := neediest(all); c != nil; c = neediest(all) {
		next := min(global, nextLaneCount(c.lanes, world))
		then := spent.plus(c.cost(c.lanes, world), -1).plus(c.cost(next, world), 1)
		if then.exceeds(limit, spent) {
			c.wanted = c.lanes
			continue
		}
		c.lanes = next
		spent = then
	}
	chosen := make([]int, len(all))
	for i, c := range all {
		chosen[i] = c.lanes
	}
	return chosen
}

// TooFew reports whether this many lanes in all spoil training on sorted data.
func TooFew(lanes, global int) bool { return lanes < min(enoughLanes, global) }

// choice is the state of one source during Choose.
type choice struct {
	Source
	lanes, wanted int
	rows, bytes   []int64 // of the largest 0, 1, 2… units together
}

// neediest returns the source with the largest share per lane, among those that want more lanes, or nil.
func neediest(all []*choice) (best *choice) {
	for _, c := range all {
		if c.lanes < c.wanted && (best == nil || c.Share*float64(best.lanes) > best.Share*float64(c.lanes)) {
			best = c
		}
	}
	return best
}

// nextLaneCount returns the next number above lanes that is a divisor or a multiple of world, but at most
// twice lanes.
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

// cost is what the first batch needs.
type cost struct {
	rows, bytes int64 // of the units of all ranks
	rankBytes   int64 // bytes of one rank
}

func (c *choice) cost(lanes, world int) cost {
	if c.Share == 0 {
		return cost{}
	}
	ofRank := (lanes + world - 1) / world
	if lanes%world != 0 && world%lanes != 0 {
		ofRank++ // its slots begin within a lane
	}
	return cost{sumOfFirst(c.rows, lanes), sumOfFirst(c.bytes, lanes), sumOfFirst(c.bytes, ofRank)}
}

func (c cost) plus(d cost, times int64) cost {
	return cost{c.rows + times*d.rows, c.bytes + times*d.bytes, c.rankBytes + times*d.rankBytes}
}

// exceeds reports whether a part of c is above the limit and has grown since before. One lane for each
// source may be above the limit already.
func (c cost) exceeds(limit, before cost) bool {
	return c.rows > max(limit.rows, before.rows) || c.bytes > max(limit.bytes, before.bytes) || c.rankBytes > max(limit.rankBytes, before.rankBytes)
}

// sumsOfLargest returns the sums of the largest 0, 1, 2… sizes.
func sumsOfLargest[T int | int64](sizes []T) []int64 {
	sums := []int64{0}
	for _, size := range slices.SortedFunc(slices.Values(sizes), func(a, b T) int { return cmp.Compare(b, a) }) {
		sums = append(sums, sums[len(sums)-1]+int64(size))
	}
	return sums
}

// sumOfFirst returns the sum of the n largest sizes, from a result of sumsOfLargest.
func sumOfFirst(sums []int64, n int) int64 { return sums[min(n, len(sums)-1)] }
