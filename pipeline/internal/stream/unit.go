package stream

import (
	"hash/crc32"
	"math"
	"math/bits"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
)

// unit is the smallest set of stored rows to which some documents can be traced: one row, or else all rows
// of a call of the transform. A record has the units that have come in part.
//
// After a change, such a unit is transformed again, in a call of its own. Its documents may then be the
// same as before, or some may be missing, added or different. Fingerprints tell which of them are the ones
// that are still to come. A document that can't be identified is left out.
type unit struct {
	positions    runs
	fingerprints []uint32 // of all its documents, in their order
	bits         int      // how many of the lowest bits of each fingerprint are kept

	whole  runs  // the documents of which nothing has come
	pieces []cut // what is to come of the others
}

// cut is a range of the tokens of a unit's document.
type cut struct{ document, offset, length int }

// The sizes of fingerprints. Short ones identify documents only by their order.
const (
	longBits  = 32
	shortBits = 3
)

// evidence is the least number of bits that must agree before documents count as the same.
const evidence = 32

func (u unit) size() int { return u.whole.size() + len(u.pieces) }

// documents returns how many documents are still to come, whole or in part.
func (u unit) documents() int {
	var cut []int
	for _, p := range u.pieces {
		cut = append(cut, p.document)
	}
	return u.whole.size() + runsOf(cut).size()
}

// slice returns the unit with only those of its whole documents and pieces from first to end-1.
func (u unit) slice(first, end int) unit {
	whole := u.whole.size()
	within := func(i int) int { return min(max(0, i-whole), len(u.pieces)) }
	u.whole, u.pieces = u.whole.slice(first, end), u.pieces[within(first):within(end)]
	return u
}

// shortened returns the unit with the shortest fingerprints that together are evidence twice over.
func (u unit) shortened() unit {
	u.bits = min(u.bits, max(shortBits, 2*evidence/len(u.fingerprints)+1))
	u.fingerprints = lowest(u.fingerprints, u.bits)
	return u
}

func lowest(fingerprints []uint32, width int) []uint32 {
	short := make([]uint32, len(fingerprints))
	for i, f := range fingerprints {
		short[i] = f & (math.MaxUint32 >> (longBits - width))
	}
	return short
}

// identify returns for each document of the unit its index among some documents that the unit's rows give now,
// or -1.
func (u unit) identify(fingerprints []uint32) []int {
	before, now := u.fingerprints, lowest(fingerprints, u.bits)
	found := slices.Repeat([]int{-1}, len(before))
	switch {
	case len(now) <= len(before) && isEvident(len(now), len(before), u.bits):
		for i, old := range embed(now, before) {
			if old >= 0 {
				found[old] = i
			}
		}
	case len(now) > len(before) && isEvident(len(before), len(now), u.bits):
		copy(found, embed(before, now))
	}
	if u.bits < longBits {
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

// fingerprintOf returns a CRC-32C of the values of a document that Stream.hash covers.
func (s *Stream) fingerprintOf(r *result, row int) (sum uint32) {
	for _, c := range s.hashedColumns(r) {
		if c.Type >= batch.Float16 {
			continue
		}
		values := c.Row(row)
		if s.Foreign && s.packing != nil && c.Type.Size() != 4 { // each call chooses its own width
			values = batch.Values("", batch.Append(make([]int32, 0, len(values.Data)/values.Type.Size()), values))
		}
		sum = crc32.Update(sum, castagnoli, values.Data)
	}
	// A CRC is linear, so that a few of its bits might agree in all documents that are alike.
	return uint32(scramble(uint64(sum)))
}

func (u *unit) code(c *coder) {
	c.runs(&u.positions)
	c.fields(&u.bits)
	c.check(u.bits > 0 && u.bits <= longBits)
	list(c, &u.fingerprints, func(f *uint32) { set(c, f, uint32(c.bits(uint64(*f), u.bits))) })
	c.runs(&u.whole)
	c.check(len(u.fingerprints) > 0 && len(u.whole.within(len(u.fingerprints), Samples)) == 0)
	list(c, &u.pieces, func(p *cut) {
		c.fields(&p.document, &p.offset, &p.length)
		c.check(p.document < len(u.fingerprints) && p.length > 0)
	})
}

// pendingOf returns the pieces that are still to come of a unit, from the result that its rows give now. It also
// returns how many of their documents it can't find there.
func (s *Stream) pendingOf(u unit, r *result) (pieces []piece, missing int) {
	fingerprints := make([]uint32, r.rows())
	for row := range fingerprints {
		fingerprints[row] = s.fingerprintOf(r, row)
	}
	found := u.identify(fingerprints)
	var lost unit
	for document := range u.whole.all() {
		if found[document] < 0 {
			lost.whole = appendRun(lost.whole, document, document+1)
			continue
		}
		pieces = append(pieces, piece{result: r, row: found[document]})
	}
	for _, c := range u.pieces {
		p := piece{result: r, row: found[c.document], offset: c.offset, length: c.length}
		if p.row < 0 || c.offset+c.length > p.tokens() {
			lost.pieces = append(lost.pieces, c)
			continue
		}
		pieces = append(pieces, p)
	}
	return pieces, lost.documents()
}
