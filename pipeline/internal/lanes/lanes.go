package lanes

import "math"

// This file chooses how many lanes each source gets. A lane reads one unit at a time, which is a shard or a
// set of shards that must be fetched together. More lanes shuffle better, but the first batch must wait for
// one unit of every lane. So lanes are added greedily until that cost reaches a limit.

// RankBytes is the maximum number of bytes that a rank should download for its first batch.
const RankBytes = 2_000_000_000

const (
	firstBatchDivisor = 4    // the first batch may wait for at most 1/4 of all rows and bytes
	maxLanes          = 1024 // a larger global batch does not raise the number of lanes to aim for
	enoughLanes       = 64   // this many lanes shuffle sorted data well enough for training
)

// Source is data that gets lanes of its own.
type Source struct {
	Share float64 // the source's fraction of all samples
	Rows  []int   // the number of rows in each unit
	Bytes []int64 // the size of each unit, in any order; nil if the source has no files
}

// sourceLanes is the state of one source during Choose.
type sourceLanes struct {
	Source
	lanes, target     int     // the current and the target number of lanes
	rowSums, byteSums []int64 // element n is the total rows or bytes of the n largest units
}

// Choose returns the number of lanes for each source, at least 1. global is the size of the global
// batch, and world the number of ranks.
func Choose(sources []Source, global, world int) []int {
	var states []*sourceLanes
	var spent startupCost // the cost of the lanes chosen so far
	for _, s := range sources {
		c := &sourceLanes{Source: s, lanes: 1, rowSums: cumulativeSizes(s.Rows), byteSums: cumulativeSizes(s.Bytes)}
		c.target = targetLanes(s, global, world)
		spent = spent.plus(c.costOf(c.lanes, world))
		states = append(states, c)
	}
	limit := costLimit(states)
	for c := nextToGrow(states); c != nil; c = nextToGrow(states) {
		moreLanes := min(global, nextLaneCount(c.lanes, world))
		newCost := spent.minus(c.costOf(c.lanes, world)).plus(c.costOf(moreLanes, world))
		if newCost.exceeds(limit, spent) { // some part of the cost has grown, and is above its limit
			c.target = c.lanes // stop adding lanes to this source
			continue
		}
		c.lanes = moreLanes
		spent = newCost
	}
	chosen := make([]int, len(states))
	for i, c := range states {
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

// costLimit returns the most that the first batch may cost.
func costLimit(states []*sourceLanes) startupCost {
	var total startupCost // the cost of all data
	for _, c := range states {
		const unlimitedLanes, world = math.MaxInt32, 1 // with this many lanes, the first batch needs every unit
		total = total.plus(c.costOf(unlimitedLanes, world))
	}
	limit := startupCost{rows: total.rows / firstBatchDivisor, bytes: total.bytes / firstBatchDivisor, rankBytes: RankBytes}
	if hasFiles := limit.bytes > 0; hasFiles && len(states) > 1 {
		limit.rows = math.MaxInt64 // rows of different sources are not comparable, so limit only the bytes
	}
	return limit
}

// nextToGrow returns the source with the largest share per lane, among those that want more lanes, or nil.
func nextToGrow(states []*sourceLanes) (best *sourceLanes) {
	for _, c := range states {
		if c.lanes >= c.target {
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

// TooFew reports whether the total number of lanes is too small to shuffle sorted data well.
func TooFew(lanes, global int) bool { return lanes < min(enoughLanes, global) }
