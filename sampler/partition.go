package sampler

import "github.com/shardfeed/shardfeed/internal/base/intmath"

// A partition divides a number of items among a number of parts, as evenly as possible. If there is a remainder,
// the parts that get an extra item are evenly spaced.
//
// The division is repeated, for example once per epoch, and each repetition is a round. From one round to the next,
// the extra items move by one part, so that no part gets ahead. For 6 items and 4 parts, the sizes of the parts
// are a sliding window over the infinite sequence of shares 2 1 2 1 2 1 ...
//
//	share number   0 1 2 3 4 5
//	round 0         2 1 2 1
//	round 1           1 2 1 2
//	round 2             2 1 2 1
//
// So in round t, part p gets share number t+p.
type partition struct{ items, parts, round int }

// prefixSum returns the number of items in all shares before the given one: share*items/parts, rounded up.
// The shares 2 1 2 1 start at 0 2 3 5.
func (d partition) prefixSum(term int) int { return mulAddDiv(term, d.items, d.parts-1, d.parts) }

// termOf returns the share that contains an item, where items are numbered across all shares.
// With the shares 2 1 2 1, items 0 to 5 are in the shares 0 0 1 2 2 3.
func (d partition) termOf(item int) int { return mulDiv(item, d.parts, d.items) }

// size returns the number of items that a part gets in this round.
func (d partition) size(part int) int {
	term := d.round + part
	return d.prefixSum(term+1) - d.prefixSum(term)
}

// itemsBefore returns the number of items that parts 0 to part-1 get in this round.
func (d partition) itemsBefore(part int) int { return d.prefixSum(d.round+part) - d.prefixSum(d.round) }

// itemsBeforeFraction is like itemsBefore, but for a point that may lie inside a part: the fraction
// numerator/denominator of the way through this round. Like prefixSum, it rounds the exact running total up.
//
// The example in the comments is the midpoint of round 1, with 3 items and 4 parts. Each share is exactly 0.75 items.
func (d partition) itemsBeforeFraction(numerator, denominator int) int {
	// To stay with integers, measure in units of 1/d.parts of an item: quarters, in the example.
	roundStart := d.round * d.items                                 // 3 quarters: the round begins after one share
	distance := mulDivCeil(numerator*d.parts, d.items, denominator) // 6 quarters: half of the round's 3 items

	itemsBeforePoint := intmath.CeilDiv(roundStart+distance, d.parts) // 9 quarters, rounded up to 3 items
	itemsBeforeRound := d.prefixSum(d.round)                          // 3 quarters, rounded up to 1 item
	return itemsBeforePoint - itemsBeforeRound
}

// partOf returns the part that gets this round's i-th item. Part 0 gets the first items, part 1 the next, and so on.
func (d partition) partOf(i int) int {
	term := d.termOf(d.prefixSum(d.round) + i)
	return term - d.round
}

// itemsInEarlierRounds returns the number of items that a part got in rounds 0 to d.round-1.
// In those rounds, it got the consecutive shares part, part+1, and so on.
func (d partition) itemsInEarlierRounds(part int) int {
	return d.prefixSum(d.round+part) - d.prefixSum(part)
}

// roundOf returns the round in which a part gets its k-th item, with k counted from the start of round 0.
// In the table above, part 1 gets one item and then two, so k = 0, 1 and 2 are in the rounds 0, 1 and 1.
func (d partition) roundOf(part, k int) int {
	term := d.termOf(d.prefixSum(part) + k)
	return term - part
}
