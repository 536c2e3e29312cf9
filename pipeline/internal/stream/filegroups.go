package stream

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/shards"
)

// This file assigns the files of a stream to its lanes, which are its parallel readers.
//
// The files are divided into one group per lane. A pass is one reading of a group. After each pass, a lane moves on to
// the next group, so that in the long run all rows are read equally often.
//
// Several functions take the number of lanes as a parameter, because a resumed run may have to finish a pass that
// began with a different number.

// groupFiles divides the files into one group for each lane, and returns their names. It takes the files from largest
// to smallest, and adds each to the group with the fewest bytes.
func groupFiles(order Order, numLanes int) [][]string {
	bySize := sortFilesBySize(order)
	members := make([][]int, numLanes)    // for each group, the indexes of its files
	sizes := descendingSizes(order.Files) // sizes[i] is the size of file bySize[i]
	assignToSmallest(sizes, numLanes, func(i, group int) {
		members[group] = append(members[group], bySize[i])
	})
	names := make([][]string, numLanes)
	for group, files := range members {
		if order.Sequential {
			slices.Sort(files)
		}
		for _, file := range files {
			names[group] = append(names[group], order.Files[file].Name)
		}
	}
	return names
}

// sortFilesBySize returns the indexes of order.Files, from the largest file to the smallest. Unless the order is
// sequential, a hash of the name breaks ties, so the order of the listing doesn't matter.
func sortFilesBySize(order Order) []int {
	indexes := make([]int, len(order.Files))
	tieBreaker := make([]uint64, len(order.Files))
	for i, f := range order.Files {
		indexes[i] = i
		if !order.Sequential {
			tieBreaker[i] = deriveSeed(order.Seed, "deal", f.Name)
		}
	}
	slices.SortStableFunc(indexes, func(a, b int) int {
		return cmp.Or(cmp.Compare(order.Files[b].Bytes, order.Files[a].Bytes), cmp.Compare(tieBreaker[a], tieBreaker[b]))
	})
	return indexes
}

// descendingSizes returns the sizes of the files, largest first.
func descendingSizes(files []shards.StreamFile) []int64 {
	sizes := make([]int64, len(files))
	for i, f := range files {
		sizes[i] = f.Bytes
	}
	slices.SortFunc(sizes, func(a, b int64) int { return cmp.Compare(b, a) })
	return sizes
}

// assignToSmallest assigns each size in turn to the group with the smallest sum, reports the assignment to
// add, and returns the sums. The sizes must be in descending order. Empty files count as 1 byte, so that they do not
// all go to one group.
func assignToSmallest(sizes []int64, groups int, add func(i, group int)) []int64 {
	sums := make([]int64, groups)
	for i, size := range sizes {
		least := slices.Index(sums, slices.Min(sums))
		sums[least] += max(1, size)
		add(i, least)
	}
	return sums
}

// groupForPass returns the index of the group that a lane reads in a pass.
func groupForPass(numLanes, lane, pass int) int { return (lane + pass) % numLanes }

// maxEmptyPasses returns how many passes a lane needs to read every file: one per group, plus one because the first
// may start midway. If that many passes in a row produce nothing, no later pass will.
func (set *laneSet) maxEmptyPasses() int { return set.Lanes + 1 }

// filesInGroup returns the names of the files in a group.
func (set *laneSet) filesInGroup(numLanes, group int) []string {
	set.groupsMu.Lock()
	defer set.groupsMu.Unlock()
	if set.groups[numLanes] == nil {
		set.groups[numLanes] = groupFiles(set.Order, numLanes)
	}
	return set.groups[numLanes][group]
}

// passFiles returns the full names of the files that a lane reads in a pass, in reading order.
func (set *laneSet) passFiles(numLanes, lane, pass int) []string {
	group := groupForPass(numLanes, lane, pass)
	names := set.filesInGroup(numLanes, group)
	shuffled := make([]string, len(names))
	for i, k := range set.permutation(len(names), "files", pass, group) {
		shuffled[i] = set.Folder + names[k]
	}
	return shuffled
}

// fileOffsets returns the cumulative sizes of the files of passFiles. For files of 10, 30 and 5 bytes, it
// returns 0, 10, 40 and 45.
func (set *laneSet) fileOffsets(numLanes, lane, pass int) []int64 {
	set.fileSizesOnce.Do(func() {
		set.fileSizes = make(map[string]int64, len(set.Files))
		for _, f := range set.Files {
			set.fileSizes[f.Name] = max(1, f.Bytes)
		}
	})
	offsets := []int64{0}
	for i, name := range set.passFiles(numLanes, lane, pass) {
		offsets = append(offsets, offsets[i]+set.fileSizes[strings.TrimPrefix(name, set.Folder)])
	}
	return offsets
}

// wholePass returns the range of all files that a lane reads in a pass.
func (set *laneSet) wholePass(numLanes, lane, pass int) bookmark.FileRange {
	files := set.filesInGroup(numLanes, groupForPass(numLanes, lane, pass))
	return bookmark.FileRange{Lanes: numLanes, Lane: lane, Pass: pass, EndFile: len(files)}
}

// rangeAt returns the range of files that a lane is reading at a position, which is normally a whole pass. After a run
// has resumed with a change, such as a new transform, the lane first reads the ranges left over from before: its backlog.
func (set *laneSet) rangeAt(backlog bookmark.Backlog, numLanes, lane int, pos bookmark.Position) bookmark.FileRange {
	if pos.InBacklog() {
		return backlog.Ranges[backlog.IndexOf(pos)]
	}
	return set.wholePass(numLanes, lane, pos.Pass)
}

// permutation returns a permutation of 0 to n-1 that depends only on the seed and a key. In a
// sequential order, it is the identity.
func (set *laneSet) permutation(n int, key ...any) []int {
	at := func(i int) int { return i }
	if !set.Sequential && n > 1 {
		at = sampler.Shuffled(n).Epoch(deriveSeed(set.Seed, key...), 0)
	}
	numbers := make([]int, n)
	for i := range numbers {
		numbers[i] = at(i)
	}
	return numbers
}

// deriveSeed derives an independent seed for a key. Saved states rely on its values.
func deriveSeed(seed uint64, key ...any) uint64 {
	sum := sha256.Sum256(fmt.Appendln(fmt.Appendln(nil, seed), key...))
	return binary.BigEndian.Uint64(sum[:])
}
