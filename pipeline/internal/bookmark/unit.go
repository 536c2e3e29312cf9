package bookmark

import (
	"math"
	"math/bits"
	"slices"
)

// Unit describes input rows whose output was only partially delivered to training when the state was saved.
// The undelivered output is called pending. A unit is a single input row if the transform reports which row
// produced each document. Otherwise it is all rows of one call of the transform.
//
// For example, a row gave the documents A, B and C. A and the first 100 tokens of B were delivered. Whole
// then has C, and Pieces has the rest of B.
//
// If the run resumes with a change, the unit's rows are transformed again. Documents may now be missing, added
// or different, so B and C are looked up by their fingerprints. A document that cannot be identified is
// skipped, rather than risk repeating one.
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

// minMatchBits is the minimum number of bits that must agree before documents count as the same.
const minMatchBits = 32

// Size returns the number of pending whole documents plus the number of pending pieces.
func (u Unit) Size() int { return u.Whole.Size() + len(u.Pieces) }

// Documents returns how many documents are pending, entirely or in part.
func (u Unit) Documents() int {
	var cut []int
	for _, p := range u.Pieces {
		cut = append(cut, p.Document)
	}
	distinctCut := RunsOf(cut).Size() // a document may have several pieces
	return u.Whole.Size() + distinctCut
}

// Slice returns the unit with only its pending items from first to end-1, so that lanes can divide it. The
// whole documents are counted first, and then the pieces.
func (u Unit) Slice(first, end int) Unit {
	whole := u.Whole.Size()
	pieceIndex := func(i int) int { return min(max(0, i-whole), len(u.Pieces)) }
	u.Whole = u.Whole.Slice(first, end)
	u.Pieces = u.Pieces[pieceIndex(first):pieceIndex(end)]
	return u
}

// shortened returns the unit with truncated fingerprints, to make the saved state smaller. It aims for a total
// of just over twice minMatchBits. For example, 10 documents keep 7 bits each.
func (u Unit) shortened() Unit {
	bitsEach := 2*minMatchBits/len(u.Fingerprints) + 1
	u.Bits = min(u.Bits, max(shortBits, bitsEach))
	u.Fingerprints = lowBits(u.Fingerprints, u.Bits)
	return u
}

// lowBits returns the lowest width bits of each fingerprint.
func lowBits(fingerprints []uint32, width int) []uint32 {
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
	before := u.Fingerprints
	now := lowBits(fingerprints, u.Bits)
	newIndex := slices.Repeat([]int{-1}, len(before))
	switch {
	case len(now) <= len(before) && isSignificant(len(now), len(before), u.Bits): // documents may have been removed
		for i, old := range findSubsequence(now, before) {
			if old >= 0 {
				newIndex[old] = i
			}
		}
	case len(now) > len(before) && isSignificant(len(before), len(now), u.Bits): // documents may have been added
		copy(newIndex, findSubsequence(before, now))
	}
	if u.Bits < LongBits {
		return newIndex
	}
	for i, fingerprint := range before {
		match := slices.Index(now, fingerprint)
		if newIndex[i] >= 0 || match < 0 { // already matched, or missing
			continue
		}
		if isUnique(now, match) && isUnique(before, i) {
			newIndex[i] = match
		}
	}
	return newIndex
}

// isUnique reports whether no other element equals element i.
func isUnique(all []uint32, i int) bool {
	return slices.Index(all, all[i]) == i && !slices.Contains(all[i+1:], all[i])
}

// isSignificant reports whether a sequence of shortLen fingerprints is very unlikely to be a subsequence of
// longLen fingerprints by chance. Each fingerprint has width bits.
//
// One placement of the short sequence matches by chance with probability 2^-(shortLen*width). Every doubling
// of the number of possible placements costs one of these bits. For example, 9 fingerprints of 7 bits have 63
// bits. Their placement among 10 costs at most 6, which leaves more than minMatchBits.
func isSignificant(shortLen, longLen, width int) bool {
	placementBits := 0 // an upper bound for log2(longLen choose shortLen)
	if k := min(shortLen, longLen-shortLen); k > 0 {
		// n choose k is below both 2^n and (e*n/k)^k. Here n is longLen, bits.Len rounds log2(n/k) up, and 2 is
		// log2(e) rounded up.
		bitsPerChoice := bits.Len(uint(longLen/k)) + 2
		placementBits = min(longLen, k*bitsPerChoice)
	}
	return shortLen*width-placementBits >= minMatchBits
}

// findSubsequence returns the index in long of each element of short, or nil if short is not a subsequence of
// long. An element that could be at several indexes gets -1: for 7, 5, 9 in 7, 5, 5, 9, the result is 0, -1,
// 3.
func findSubsequence(short, long []uint32) []int {
	places := make([]int, len(short))
	next := 0
	for i, f := range short {
		skipped := slices.Index(long[next:], f)
		if skipped < 0 {
			return nil
		}
		places[i] = next + skipped
		next = places[i] + 1
	}
	// The loop above has put each element at its earliest index. The next one finds the latest. An index is
	// certain only if the two agree.
	latest := len(long) - 1
	for i, f := range slices.Backward(short) {
		for long[latest] != f {
			latest--
		}
		if latest != places[i] {
			places[i] = -1
		}
		latest--
	}
	return places
}

// code writes or reads the stored form: see [coder].
func (u *Unit) code(c *coder) {
	c.runs(&u.Positions)
	c.fields(&u.Bits)
	c.check(u.Bits > 0 && u.Bits <= LongBits)
	list(c, &u.Fingerprints, func(f *uint32) {
		stored := c.bits(uint64(*f), u.Bits)
		set(c, f, uint32(stored))
	})
	c.runs(&u.Whole)
	outOfRange := u.Whole.Within(len(u.Fingerprints), Samples) // Samples serves as infinity
	c.check(len(u.Fingerprints) > 0 && len(outOfRange) == 0)
	list(c, &u.Pieces, func(p *Cut) {
		c.fields(&p.Document, &p.Offset, &p.Length)
		c.check(p.Document < len(u.Fingerprints) && p.Length > 0)
	})
}
