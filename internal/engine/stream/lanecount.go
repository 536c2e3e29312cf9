package stream

import (
	"slices"

	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file chooses the number of lanes, which are the parallel readers of a stream. Each lane reads one group of
// files at a time, so the groups should be about equally large. Otherwise, the lane with the smallest group moves on
// early, and repeats rows before other rows have been read at all.

// minEvenness is the minimum size of the smallest file group, as a percentage of the mean, for a partition of the files
// to count as balanced.
const minEvenness = 85

// ChooseLanes returns a number of lanes (parallel readers), at most limit, among which files can be divided evenly by
// size. slots is the number of parts in the global batch.
//
// It prefers the largest such number that divides slots, so that each part reads from one lane, unless that would give
// up more than half of the lanes. For example, with 64 slots and files that balance across at most 40 lanes, it returns
// 32 if they also balance across 32, and 40 otherwise.
func ChooseLanes(files []storage.StreamFile, slots, limit int) int {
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

// Evenness measures how evenly files divide among the given number of parallel readers. It returns the smallest
// reader's bytes as a percentage of the mean, which is roughly how much of the data has been read when rows first
// repeat.
func Evenness(files []storage.StreamFile, lanes int) int {
	return evenness(descendingSizes(files), lanes)
}

// evenness partitions the file sizes, which must be in descending order, into one group per lane and returns the
// smallest group's size as a percentage of the mean.
func evenness(sizes []int64, lanes int) int {
	ignoreAssignment := func(_, _ int) {}
	groupSizes := assignToSmallest(sizes, lanes, ignoreAssignment) // each file joins the smallest group so far
	var total int64
	for _, size := range groupSizes {
		total += size
	}
	return int(100 * slices.Min(groupSizes) * int64(lanes) / total) // the mean is total/lanes
}
