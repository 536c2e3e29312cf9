package stream

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/engine/bookmark"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/sampler"
)

// This file assigns the files of a stream to its lanes, which are its parallel readers.
//
// The files are divided into one group per lane. A pass is one reading of a group. After each pass, a lane moves on to
// the next group, so that in the long run all rows are read equally often.
//
// Several functions take the number of lanes as a parameter, because a resumed run may have to finish a pass that
// began with a different number.

// groupFiles partitions order.Files into numLanes groups of similar total size and returns the file names in each. It
// assigns files from largest to smallest, each to the group with the fewest bytes so far.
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

// sortFilesBySize returns the indexes of order.Files sorted by descending size. Unless order.Sequential is set, ties
// are broken by a hash of the name, so the result does not depend on the order in which files were listed.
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
func descendingSizes(files []storage.StreamFile) []int64 {
	sizes := make([]int64, len(files))
	for i, f := range files {
		sizes[i] = f.Bytes
	}
	slices.SortFunc(sizes, func(a, b int64) int { return cmp.Compare(b, a) })
	return sizes
}

// assignToSmallest greedily assigns each of sizes, which must be in descending order, to the group with the smallest
// total so far. It calls add for each assignment and returns the totals. A size of 0 counts as 1, so that empty files
// do not all end up in one group.
func assignToSmallest(sizes []int64, groups int, add func(i, group int)) []int64 {
	sums := make([]int64, groups)
	for i, size := range sizes {
		least := slices.Index(sums, slices.Min(sums))
		sums[least] += max(1, size)
		add(i, least)
	}
	return sums
}

// groupForPass returns the index of the file group that a lane (parallel reader) reads in the given pass. Lanes rotate
// through the groups, one per pass.
func groupForPass(numLanes, lane, pass int) int { return (lane + pass) % numLanes }

// maxEmptyPasses returns the number of consecutive passes without output after which the stream is known to be empty.
// Each pass covers one group of files, so this is the number of groups, plus one because the first pass may start
// midway.
func (set *laneSet) maxEmptyPasses() int { return set.Lanes + 1 }

// filesInGroup returns the file names in the given group when the stream's files are partitioned into numLanes groups.
// The partition is cached.
func (set *laneSet) filesInGroup(numLanes, group int) []string {
	set.groupsMu.Lock()
	defer set.groupsMu.Unlock()
	if set.groups[numLanes] == nil {
		set.groups[numLanes] = groupFiles(set.Order, numLanes)
	}
	return set.groups[numLanes][group]
}

// filesForPass returns the paths of the files that a lane (one of numLanes parallel readers) reads in the given pass
// over the data, in reading order.
func (set *laneSet) filesForPass(numLanes, lane, pass int) []string {
	group := groupForPass(numLanes, lane, pass)
	names := set.filesInGroup(numLanes, group)
	shuffled := make([]string, len(names))
	for i, k := range set.permutation(len(names), "files", pass, group) {
		shuffled[i] = set.Folder + names[k]
	}
	return shuffled
}

// fileOffsets returns the cumulative sizes of the files that the given lane (parallel reader) reads in one pass over
// the data. For files of 10, 30 and 5 bytes, the result is [0, 10, 40, 45].
func (set *laneSet) fileOffsets(numLanes, lane, pass int) []int64 {
	set.fileSizesOnce.Do(func() {
		set.fileSizes = make(map[string]int64, len(set.Files))
		for _, f := range set.Files {
			set.fileSizes[f.Name] = max(1, f.Bytes)
		}
	})
	offsets := []int64{0}
	for i, name := range set.filesForPass(numLanes, lane, pass) {
		offsets = append(offsets, offsets[i]+set.fileSizes[strings.TrimPrefix(name, set.Folder)])
	}
	return offsets
}

// fullPassRange returns a FileRange covering all files that a lane (one of numLanes parallel readers) reads in the
// given pass over the data.
func (set *laneSet) fullPassRange(numLanes, lane, pass int) bookmark.FileRange {
	files := set.filesInGroup(numLanes, groupForPass(numLanes, lane, pass))
	return bookmark.FileRange{Lanes: numLanes, Lane: lane, Pass: pass, EndFile: len(files)}
}

// fileRangeAt returns the range of files that a lane (one of numLanes parallel readers) is reading at pos. Normally
// this is all of its files for the current pass. After a resume, pos may instead point into the backlog, a list of
// ranges left unread before the checkpoint.
func (set *laneSet) fileRangeAt(backlog bookmark.Backlog, numLanes, lane int, pos bookmark.Position) bookmark.FileRange {
	if pos.InBacklog() {
		return backlog.Ranges[backlog.IndexOf(pos)]
	}
	return set.fullPassRange(numLanes, lane, pos.Pass)
}

// permutation returns a pseudorandom permutation of [0, n) determined by the stream's seed and key. It returns the
// identity permutation if shuffling is disabled.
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

// deriveSeed derives an independent random seed from seed and key. Checkpoints depend on the result, so it must not
// change.
func deriveSeed(seed uint64, key ...any) uint64 {
	sum := sha256.Sum256(fmt.Appendln(fmt.Appendln(nil, seed), key...))
	return binary.BigEndian.Uint64(sum[:])
}
