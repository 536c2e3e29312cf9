package stream

import (
	"slices"

	"github.com/shardfeed/shardfeed/shards"
)

// This file chooses the number of lanes, which are the parallel readers of a stream. Each lane reads one group of
// files at a time, so the groups should be about equally large. Otherwise, the lane with the smallest group moves on
// early, and repeats rows before other rows have been read at all.

// minEvenness defines a balanced number of lanes: the smallest group has at least this percentage of the mean size.
const minEvenness = 85

// ChooseLanes returns a number of lanes, up to limit, among which the files can be divided evenly. slots is the
// number of parts that the global batch is divided into.
//
// It prefers the largest balanced number that divides slots, so that each part of the batch reads one lane. If that
// would cost more than half of the lanes, it returns the largest balanced number instead.
//
// For example, with 64 slots and at most 40 balanced lanes, it returns 32 if that is balanced too. Otherwise it returns
// 40, because the next divisor, 16, is less than half of 40.
func ChooseLanes(files []shards.StreamFile, slots, limit int) int {
	sizes := descendingSizes(files)
	isBalanced := func(lanes int) bool { return evenness(sizes, lanes) >= minEvenness }
	largest := max(0, min(len(files), slots, limit))
	for largest > 0 && !isBalanced(largest) {
		largest--
	}
	if largest == 0 || slots%largest == 0 {
		return largest
	}
	for lanes := largest - 1; 2*lanes >= largest; lanes-- {
		if slots%lanes == 0 && isBalanced(lanes) {
			return lanes
		}
	}
	return largest
}

// Evenness returns the size of the smallest group of files, in percent of the mean. About that fraction of all
// rows has been read when the first lane begins its second pass.
func Evenness(files []shards.StreamFile, lanes int) int {
	return evenness(descendingSizes(files), lanes)
}

// evenness is Evenness for file sizes in descending order.
func evenness(sizes []int64, lanes int) int {
	ignoreAssignment := func(_, _ int) {}
	groupSizes := assignToSmallest(sizes, lanes, ignoreAssignment) // each file joins the smallest group so far
	var total int64
	for _, size := range groupSizes {
		total += size
	}
	return int(100 * slices.Min(groupSizes) * int64(lanes) / total) // the mean is total/lanes
}
