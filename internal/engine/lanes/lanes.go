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

// Source describes a dataset for which Choose picks a lane count.
type Source struct {
	Share float64 // the source's fraction of all samples
	Rows  []int   // the number of rows in each unit
	Bytes []int64 // the size of each unit, in any order; nil if the source has no files
}

// sourceLanes tracks how many lanes (parallel readers) Choose has allocated to one dataset.
type sourceLanes struct {
	Source
	lanes, target     int     // the current and the target number of lanes
	rowSums, byteSums []int64 // element n is the total rows or bytes of the n largest shards or shard sets
}

// Choose returns the number of lanes (parallel shard readers) to use for each source. Every source gets at least one.
func Choose(sources []Source, globalBatchSize, worldSize int) []int {
	var states []*sourceLanes
	var spent startupCost // the cost of the lanes chosen so far
	for _, s := range sources {
		c := &sourceLanes{Source: s, lanes: 1, rowSums: cumulativeSizes(s.Rows), byteSums: cumulativeSizes(s.Bytes)}
		c.target = targetLanes(s, globalBatchSize, worldSize)
		spent = spent.plus(c.estimateStartupCost(c.lanes, worldSize))
		states = append(states, c)
	}
	limit := costLimit(states)
	for c := nextToGrow(states); c != nil; c = nextToGrow(states) {
		moreLanes := min(globalBatchSize, nextLaneCount(c.lanes, worldSize))
		newCost := spent.minus(c.estimateStartupCost(c.lanes, worldSize)).plus(c.estimateStartupCost(moreLanes, worldSize))
		if newCost.growsBeyond(limit, spent) { // some part of the cost has grown, and is above its limit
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

// targetLanes returns the ideal number of lanes (parallel readers) for s, ignoring download cost: one for each row
// that s contributes to a global batch, and at least one per rank.
func targetLanes(s Source, globalBatchSize, worldSize int) int {
	if s.Share == 0 {
		return 1
	}
	rowsPerBatch := int(math.Ceil(s.Share * float64(min(globalBatchSize, maxLanes))))
	return min(globalBatchSize, max(worldSize, rowsPerBatch))
}

// costLimit returns the maximum amount of data that may be fetched from all datasets before the first batch.
func costLimit(states []*sourceLanes) startupCost {
	var total startupCost // the cost of all data
	for _, c := range states {
		const unlimitedLanes, world = math.MaxInt32, 1 // with this many lanes, the first batch needs every unit
		total = total.plus(c.estimateStartupCost(unlimitedLanes, world))
	}
	limit := startupCost{
		rows:      total.rows / firstBatchDivisor,
		bytes:     total.bytes / firstBatchDivisor,
		rankBytes: RankBytes,
	}
	if hasFiles := limit.bytes > 0; hasFiles && len(states) > 1 {
		limit.rows = math.MaxInt64 // rows of different sources are not comparable, so limit only the bytes
	}
	return limit
}

// nextToGrow returns the dataset most in need of more lanes (parallel readers): the one with the largest share of the
// samples per lane. It skips datasets that have reached their target, and returns nil if all have.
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

// nextLaneCount returns the next number of lanes (parallel readers) to try: the next divisor or multiple of the world
// size, so that ranks share lanes evenly, but at most 2*lanes. The sequence is 1, 2, 3, 6, 12, 18 for 6 ranks, and 1,
// 2, 4, 7, 14 for 7 ranks.
func nextLaneCount(lanes, worldSize int) int {
	if lanes >= worldSize {
		return lanes + worldSize
	}
	next := lanes + 1
	for worldSize%next != 0 && next < 2*lanes {
		next++
	}
	return next
}

// TooFew reports whether the total number of lanes (parallel shard readers) is too small to shuffle sorted data well.
func TooFew(lanes, globalBatchSize int) bool { return lanes < min(enoughLanes, globalBatchSize) }
