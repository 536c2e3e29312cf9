// Package collective contains the parts that all implementations of
// trainer.Group share: a description of collective operations, with which ranks
// check that they called the same one, and the queue in which a rank runs them.
package collective

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// Op describes a collective operation to the other ranks.
type Op struct {
	Kind   Kind
	Root   uint32 // source rank of a broadcast, or the checksum of a step's operations
	Length uint64 // number of float32 values, of bytes for an all-gather, or of operations for a step
	Offset uint64 // byte offset of the buffer within the rank's allocated memory
}

// Kind identifies the type of a collective operation.
type Kind uint32

// The kinds of operations.
const (
	Join Kind = iota // the initial all-gather that ranks perform while joining
	AllGather
	Broadcast
	AllReduce
	Step // the list of a training step's operations; the ranks also gather some data
)

// Gathers reports whether every rank receives the data that each rank passes to an operation of kind k.
func (k Kind) Gathers() bool { return k == AllGather || k == Step }

// String returns a description such as "broadcast of 7 values from rank 0".
func (o Op) String() string {
	switch o.Kind {
	case Join:
		return "join"
	case AllGather:
		return fmt.Sprintf("all-gather of %d bytes", o.Length)
	case Broadcast:
		return fmt.Sprintf("broadcast of %d values from rank %d", o.Length, o.Root)
	case Step:
		return fmt.Sprintf("training step (collectives: %d, checksum: %08x)", o.Length, o.Root)
	default:
		return fmt.Sprintf("all-reduce of %d values", o.Length)
	}
}

// matches reports whether o and other describe the same collective operation. All-gathers match even if their lengths
// differ.
func (o Op) matches(other Op) bool {
	if o.Kind == AllGather {
		o.Length = other.Length
	}
	return o == other
}

// Mismatch compares the operations called by all ranks, as returned by op(rank). It returns "" if they match.
// Otherwise it returns a message that groups the ranks by operation, starting with the smallest group, which is most
// likely at fault.
func Mismatch(ranks int, op func(rank int) Op) string {
	first := op(0)
	numMatching := 1
	for numMatching < ranks && op(numMatching).matches(first) {
		numMatching++
	}
	if numMatching >= ranks {
		return ""
	}
	type group struct {
		Op
		ranks []int
	}
	var groups []group
	showOffsets := false // whether any call differs from rank 0's only in its offset
	for rank := range ranks {
		o := op(rank)
		i := slices.IndexFunc(groups, func(g group) bool { return g.matches(o) })
		if i < 0 {
			i = len(groups)
			groups = append(groups, group{Op: o})
		}
		groups[i].ranks = append(groups[i].ranks, rank)
		o.Offset = first.Offset
		showOffsets = showOffsets || i > 0 && o.matches(first)
	}
	slices.SortFunc(groups, func(x, y group) int {
		return cmp.Or(len(x.ranks)-len(y.ranks), y.ranks[0]-x.ranks[0])
	})
	var calls []string
	for _, g := range groups {
		text := fmt.Sprintf("%s called %v", FormatRanks(g.ranks), g.Op)
		if showOffsets {
			text += fmt.Sprintf(" at byte offset %d", g.Offset)
		}
		calls = append(calls, text)
	}
	return strings.Join(calls, ", ")
}

// FormatRanks formats a list of ranks for a message, as in "rank 1" or "ranks 1, 3".
func FormatRanks(ranks []int) string {
	list := strings.Trim(strings.ReplaceAll(fmt.Sprint(ranks), " ", ", "), "[]")
	if len(ranks) == 1 {
		return "rank " + list
	}
	return "ranks " + list
}

// FormatRanksWithVerb is like FormatRanks, but appends "has" or "have", as in "rank 1 has" or "ranks 1, 3 have".
func FormatRanksWithVerb(ranks []int) string {
	if len(ranks) == 1 {
		return FormatRanks(ranks) + " has"
	}
	return FormatRanks(ranks) + " have"
}
