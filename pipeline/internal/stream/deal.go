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

// This file assigns the files of a stream to its lanes, the independent sequences of rows that are read in
// parallel. The files are dealt, like cards, into one group per lane. A pass is one reading of a group. After
// each pass, a lane moves on to the next group.

// deal divides the files into one group for each lane. It takes them from largest to smallest, and
// adds each to the group with the fewest bytes. Unless the order is sequential, a hash of the name
// breaks ties, so the order of the listing doesn't matter.
func deal(o Order, lanes int) [][]string {
	tie := make([]uint64, len(o.Files))
	byBytes := make([]int, len(o.Files)) // indexes in o.Files, to be sorted from the largest file to the smallest
	for i, f := range o.Files {
		byBytes[i] = i
		if !o.Sequential {
			tie[i] = hashOf(o.Seed, "deal", f.Name)
		}
	}
	slices.SortStableFunc(byBytes, func(a, b int) int {
		return cmp.Or(cmp.Compare(o.Files[b].Bytes, o.Files[a].Bytes), cmp.Compare(tie[a], tie[b]))
	})
	members := make([][]int, lanes) // for each group, the indexes of its files
	sizes := descending(o.Files)    // sizes[k] is the size of file byBytes[k]
	assignToSmallest(sizes, lanes, func(k, group int) {
		members[group] = append(members[group], byBytes[k])
	})
	groups := make([][]string, lanes)
	for group, files := range members {
		if o.Sequential {
			slices.Sort(files)
		}
		for _, i := range files {
			groups[group] = append(groups[group], o.Files[i].Name)
		}
	}
	return groups
}

// assignToSmallest assigns each size in turn to the group with the smallest sum, reports the assignment to
// add, and returns the sums. The sizes must be in descending order.
func assignToSmallest(sizes []int64, groups int, add func(i, group int)) []int64 {
	sums := make([]int64, groups)
	for i, size := range sizes {
		least := slices.Index(sums, slices.Min(sums))
		sums[least] += max(1, size)
		add(i, least)
	}
	return sums
}

// maxEmptyPasses returns the number of passes after which a lane is certain to have read every file. If none
// of them produces a row, no later pass will. That is one pass per group, plus one because the first may start midway.
func (o *order) maxEmptyPasses() int { return o.Lanes + 1 }

// groupOf returns the files that a lane reads in a pass. The groups rotate, so that in the long run all rows
// are read equally often. The number of lanes is a parameter because a resumed run may have to finish a pass
// that began with a different number.
func (o *order) groupOf(lanes, lane, pass int) []string {
	o.groupsMu.Lock()
	defer o.groupsMu.Unlock()
	if o.groups[lanes] == nil {
		o.groups[lanes] = deal(o.Order, lanes)
	}
	return o.groups[lanes][(lane+pass)%lanes]
}

// filesOf calls passFiles with the current number of lanes.
func (o *order) filesOf(lane, pass int) []string { return o.passFiles(o.Lanes, lane, pass) }

// passFiles returns the full names of the files of groupOf, in the order in which the lane reads them.
func (o *order) passFiles(lanes, lane, pass int) []string {
	group := (lane + pass) % lanes
	names := o.groupOf(lanes, lane, pass)
	shuffled := make([]string, len(names))
	for i, k := range o.shuffle(len(names), "files", pass, group) {
		shuffled[i] = o.Folder + names[k]
	}
	return shuffled
}

// fileOffsets returns the cumulative sizes of the files of passFiles. For files of 10, 30 and 5 bytes, it
// returns 0, 10, 40 and 45.
func (o *order) fileOffsets(lanes, lane, pass int) []int64 {
	o.bytesOnce.Do(func() {
		o.bytes = make(map[string]int64, len(o.Files))
		for _, f := range o.Files {
			o.bytes[f.Name] = max(1, f.Bytes)
		}
	})
	starts := []int64{0}
	for i, name := range o.passFiles(lanes, lane, pass) {
		starts = append(starts, starts[i]+o.bytes[strings.TrimPrefix(name, o.Folder)])
	}
	return starts
}

// shuffle returns a permutation of 0 to n-1 that depends only on the seed and a key. In a
// sequential order, it is the identity.
func (o *order) shuffle(n int, key ...any) []int {
	at := func(i int) int { return i }
	if !o.Sequential && n > 1 {
		at = sampler.Shuffled(n).Epoch(hashOf(o.Seed, key...), 0)
	}
	numbers := make([]int, n)
	for i := range numbers {
		numbers[i] = at(i)
	}
	return numbers
}

// hashOf derives an independent seed for a key. Saved positions rely on its values.
func hashOf(seed uint64, key ...any) uint64 {
	sum := sha256.Sum256(fmt.Appendln(fmt.Appendln(nil, seed), key...))
	return binary.BigEndian.Uint64(sum[:])
}

// Evenness returns the bytes of the smallest group, in percent of the mean. About that fraction of all
// rows has been read when the first lane begins its second pass.
func Evenness(files []shards.StreamFile, lanes int) int { return evenness(descending(files), lanes) }

// descending returns the sizes of the files, largest first.
func descending(files []shards.StreamFile) []int64 {
	sizes := make([]int64, len(files))
	for i, f := range files {
		sizes[i] = f.Bytes
	}
	slices.SortFunc(sizes, func(a, b int64) int { return cmp.Compare(b, a) })
	return sizes
}

// evenness is Evenness for file sizes in descending order.
func evenness(sizes []int64, lanes int) int {
	sums := assignToSmallest(sizes, lanes, func(int, int) {})
	var all int64
	for _, sum := range sums {
		all += sum
	}
	return int(100 * slices.Min(sums) * int64(lanes) / all) // the mean is all/lanes
}

// evenEnough is the minimum Evenness that ChooseLanes accepts.
const evenEnough = 85

// ChooseLanes returns a number of lanes, up to limit, among which the files can be dealt evenly. slots is the
// number of parts that the global batch is divided into.
//
// It first finds the largest balanced number of lanes. It then gives up at most half of these lanes for a balanced
// number that divides slots, so that no slot reads two lanes. For example, with 64 slots and at most 40 balanced
// lanes, it returns 32 if that is balanced too. Otherwise it returns 40, because 16 is less than half of 40.
func ChooseLanes(files []shards.StreamFile, slots, limit int) int {
	sizes := descending(files)
	isBalanced := func(lanes int) bool { return evenness(sizes, lanes) >= evenEnough }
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

// stretchAt returns the stretch (range of files) that a lane is reading at a position. Normally, that is all
// files of the lane's group in the pass at.Pass.
//
// A lane that was resumed with a change, such as a new transform, first reads the leftover stretches in its
// backlog b. For a position in the backlog, stretchAt returns one of those.
func (o *order) stretchAt(b bookmark.Backlog, lanes, lane int, at bookmark.Position) bookmark.Stretch {
	if at.InBacklog() {
		return b.Stretches[b.IndexOf(at)]
	}
	// In the normal case, the stretch is the whole pass.
	return bookmark.Stretch{Lanes: lanes, Lane: lane, Pass: at.Pass, EndFile: len(o.groupOf(lanes, lane, at.Pass))}
}
