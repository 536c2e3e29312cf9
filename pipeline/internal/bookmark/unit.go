package bookmark

import (
	"math"
	"math/bits"
	"slices"
)

// Unit is the smallest set of stored rows to which some documents can be traced: one row, or else all rows
// of a call of the transform. A record has the units that have come in part.
//
// After a change, such a unit is transformed again, in a call of its own. Its documents may then be the
// same as before, or some may be missing, added or different. Fingerprints tell which of them are the ones
// that are still to come. A document that can't be identified is left out.
type Unit struct {
	Positions    Runs
	Fingerprints []uint32 // of all its documents, in their order
	Bits         int      // how many of the lowest bits of each fingerprint are kept

	Whole  Runs  // the documents of which nothing has come
	Pieces []Cut // what is to come of the others
}

// Cut is a range of the tokens of a unit's document.
type Cut struct{ Document, Offset, Length int }

// The sizes of fingerprints. Short ones identify documents only by their order.
const (
	LongBits  = 32
	shortBits = 3
)

// evidence is the least number of bits that must agree before documents count as the same.
const evidence = 32

// Size returns the number of pending whole documents plus the number of pending pieces.
func (u Unit) Size() int { return u.Whole.Size() + len(u.Pieces) }

// Documents returns how many documents are still to come, whole or in part.
func (u Unit) Documents() int {
	var cut []int
	for _, p := range u.Pieces {
		cut = append(cut, p.Document)
	}
	return u.Whole.Size() + RunsOf(cut).Size()
}

// Slice returns the unit with only those of its whole documents and pieces from first to end-1.
func (u Unit) Slice(first, end int) Unit {
	whole := u.Whole.Size()
	within := func(i int) int { return min(max(0, i-whole), len(u.Pieces)) }
	u.Whole, u.Pieces = u.Whole.Slice(first, end), u.Pieces[within(first):within(end)]
	return u
}

// shortened returns the unit with the shortest fingerprints that together are evidence twice over.
func (u Unit) shortened() Unit {
	u.Bits = min(u.Bits, max(shortBits, 2*evidence/len(u.Fingerprints)+1))
	u.Fingerprints = lowest(u.Fingerprints, u.Bits)
	return u
}

func lowest(fingerprints []uint32, width int) []uint32 {
	short := make([]uint32, len(fingerprints))
	for i, f := range fingerprints {
		short[i] = f & (math.MaxUint32 >> (LongBits - width))
	}
	return short
}

// Identify returns for each document of the unit its index among some documents that the unit's rows give now,
// or -1.
func (u Unit) Identify(fingerprints []uint32) []int {
	before, now := u.Fingerprints, lowest(fingerprints, u.Bits)
	found := slices.Repeat([]int{-1}, len(before))
	switch {
	case len(now) <= len(before) && isEvident(len(now), len(before), u.Bits):
		for i, old := range embed(now, before) {
			if old >= 0 {
				found[old] = i
			}
		}
	case len(now) > len(before) && isEvident(len(before), len(now), u.Bits):
		copy(found, embed(before, now))
	}
	if u.Bits < LongBits {
		return found
	}
	for i, f := range before {
		if k := slices.Index(now, f); found[i] < 0 && k >= 0 && isOnly(now, k) && isOnly(before, i) {
			found[i] = k
		}
	}
	return found
}

// isOnly reports whether no other element equals element i.
func isOnly(all []uint32, i int) bool {
	return slices.Index(all, all[i]) == i && !slices.Contains(all[i+1:], all[i])
}

// isEvident reports whether some unrelated fingerprints would hardly ever be found among others, in their order.
// Of the ways to choose their places, each fits by chance once in 2^(some·width) times.
func isEvident(some, among, width int) bool {
	ways := 0 // at least their logarithm, since n choose k is below (e·n/k)^k
	if k := min(some, among-some); k > 0 {
		ways = min(among, k*(bits.Len(uint(among/k))+2))
	}
	return ways <= some*width-evidence
}

// embed returns the place of each of some fingerprints among others, if those have them all in the same order.
// The place is -1 if the earliest and the latest that it can have differ. Otherwise embed returns nil.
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
