package bookmark

import (
	"math"
	"math/bits"
	"slices"
)

// Unit is the smallest set of stored rows that some documents can be traced to. It is one row if the
// transform names its inputs, and otherwise all rows of one call. A record lists the units that were
// partly delivered.
//
// For example, a row gave the documents A, B and C. A and the first 100 tokens of B were delivered. Whole
// then has C, and Pieces has the rest of B.
//
// After a change, the lane transforms the unit again, in a separate call. Documents may now be missing,
// added or different, so it looks for B and C by their fingerprints. It leaves out a document that it
// can't identify, rather than risk repeating one.
//
// A transform names its inputs if it says which stored row gave each document.
type Unit struct {
	Positions    Runs     // the positions of its stored rows in their shuffled window
	Fingerprints []uint32 // a hash of each of its documents, in order
	Bits         int      // how many of the lowest bits of each fingerprint are kept

	Whole  Runs  // the documents that are entirely pending, as indexes in Fingerprints
	Pieces []Cut // the pending parts of the other documents
}

// Cut is a range of the tokens of a unit's document.
type Cut struct{ Document, Offset, Length int }

// These are the largest and smallest sizes of a fingerprint. A short fingerprint can't identify a document
// alone, but a long enough sequence of them can.
const (
	LongBits  = 32
	shortBits = 3
)

// evidence is the least number of bits that must agree before documents count as the same.
const evidence = 32

// Size returns the number of pending whole documents plus the number of pending pieces.
func (u Unit) Size() int { return u.Whole.Size() + len(u.Pieces) }

// Documents returns how many documents are pending, entirely or in part.
func (u Unit) Documents() int {
	var cut []int
	for _, p := range u.Pieces {
		cut = append(cut, p.Document)
	}
	return u.Whole.Size() + RunsOf(cut).Size()
}

// Slice returns the unit with only its pending items from first to end-1, so that lanes can divide it. The
// whole documents are counted first, and then the pieces.
func (u Unit) Slice(first, end int) Unit {
	whole := u.Whole.Size()
	within := func(i int) int { return min(max(0, i-whole), len(u.Pieces)) }
	u.Whole, u.Pieces = u.Whole.Slice(first, end), u.Pieces[within(first):within(end)]
	return u
}

// shortened returns the unit with shorter fingerprints, to save room in a cursor. Together they keep more
// than twice the bits of evidence, if they had them. For example, 10 documents keep 7 bits each.
func (u Unit) shortened() Unit {
	u.Bits = min(u.Bits, max(shortBits, 2*evidence/len(u.Fingerprints)+1))
	u.Fingerprints = lowest(u.Fingerprints, u.Bits)
	return u
}

// lowest returns the lowest width bits of each fingerprint.
func lowest(fingerprints []uint32, width int) []uint32 {
	short := make([]uint32, len(fingerprints))
	for i, f := range fingerprints {
		short[i] = f & (math.MaxUint32 >> (LongBits - width))
	}
	return short
}

// Identify matches the unit's documents with the new documents that have the given fingerprints. It
// returns the new index of each old document, or -1 if the document is missing or ambiguous. If A, B, C
// became A, C, it returns 0, -1, 1.
//
// It first tries whether one sequence is a subsequence of the other, as after a changed filter. With full
// fingerprints, it also matches any document that is unique in both.
func (u Unit) Identify(fingerprints []uint32) []int {
	before, now := u.Fingerprints, lowest(fingerprints, u.Bits)
	newIndex := slices.Repeat([]int{-1}, len(before))
	switch {
	case len(now) <= len(before) && isEvident(len(now), len(before), u.Bits):
		for i, old := range embed(now, before) {
			if old >= 0 {
				newIndex[old] = i
			}
		}
	case len(now) > len(before) && isEvident(len(before), len(now), u.Bits):
		copy(newIndex, embed(before, now))
	}
	if u.Bits < LongBits {
		return newIndex
	}
	for i, f := range before {
		if k := slices.Index(now, f); newIndex[i] < 0 && k >= 0 && isOnly(now, k) && isOnly(before, i) {
			newIndex[i] = k
		}
	}
	return newIndex
}

// isOnly reports whether no other element equals element i.
func isOnly(all []uint32, i int) bool {
	return slices.Index(all, all[i]) == i && !slices.Contains(all[i+1:], all[i])
}

// isEvident reports whether a match by embed would be too unlikely to be chance. some and among are the
// lengths of the two sequences, and width is the bits of a fingerprint. Each way to place the shorter
// sequence matches by chance once in 2^(some·width) times, so more ways need more bits.
func isEvident(some, among, width int) bool {
	ways := 0 // an upper bound for log2 of the number of ways, since n choose k is below (e·n/k)^k
	if k := min(some, among-some); k > 0 {
		ways = min(among, k*(bits.Len(uint(among/k))+2))
	}
	return ways <= some*width-evidence
}

// embed finds some as a subsequence of among, and returns the index of each element there. It returns nil
// if it isn't a subsequence. An element that could be at several indexes gets -1: for 7, 5, 9 among 7, 5,
// 5, 9, the result is 0, -1, 3.
func embed(some, among []uint32) []int {
	places := make([]int, len(some))
	next := 0
	for i, f := range some {
		skipped := slices.Index(among[next:], f)
		if skipped < 0 {
			return nil
		}
		places[i] = next + skipped
		next = places[i] + 1
	}
	// The loop above has put each element at its earliest index. The next one finds the latest. An index is
	// certain only if the two agree.
	latest := len(among) - 1
	for i, f := range slices.Backward(some) {
		for among[latest] != f {
			latest--
		}
		if latest != places[i] {
			places[i] = -1
		}
		latest--
	}
	return places
}

func (u *Unit) code(c *coder) {
	c.runs(&u.Positions)
	c.fields(&u.Bits)
	c.check(u.Bits > 0 && u.Bits <= LongBits)
	list(c, &u.Fingerprints, func(f *uint32) { set(c, f, uint32(c.bits(uint64(*f), u.Bits))) })
	c.runs(&u.Whole)
	c.check(len(u.Fingerprints) > 0 && len(u.Whole.Within(len(u.Fingerprints), Samples)) == 0)
	list(c, &u.Pieces, func(p *Cut) {
		c.fields(&p.Document, &p.Offset, &p.Length)
		c.check(p.Document < len(u.Fingerprints) && p.Length > 0)
	})
}
