package sampler

import "github.com/shardfeed/shardfeed/internal/base/intmath"

// A division divides a number of items among a number of parts, as evenly as possible. If there is a remainder,
// the parts that get an extra item are evenly spaced.
//
// The division is repeated, for example once per epoch, and each repetition is a turn. From one turn to the next,
// the extra items move by one part, so that no part gets ahead. For 6 items and 4 parts, the sizes of the parts
// are a sliding window over the infinite sequence of shares 2 1 2 1 2 1 ...
//
//	share number   0 1 2 3 4 5
//	turn 0         2 1 2 1
//	turn 1           1 2 1 2
//	turn 2             2 1 2 1
//
// So in turn t, part p gets share number t+p.
type division struct{ items, parts, turn int }

// shareStart returns the number of items in all shares before the given one: share*items/parts, rounded up.
// The shares 2 1 2 1 start at 0 2 3 5.
func (d division) shareStart(share int) int { return mulAddDiv(share, d.items, d.parts-1, d.parts) }

// shareOf returns the share that contains an item, where items are numbered across all shares.
// With the shares 2 1 2 1, items 0 to 5 are in the shares 0 0 1 2 2 3.
func (d division) shareOf(item int) int { return mulDiv(item, d.parts, d.items) }

// size returns the number of items that a part gets in this turn.
func (d division) size(part int) int {
	share := d.turn + part
	return d.shareStart(share+1) - d.shareStart(share)
}

// itemsBefore returns the number of items that parts 0 to part-1 get in this turn.
func (d division) itemsBefore(part int) int { return d.shareStart(d.turn+part) - d.shareStart(d.turn) }

// itemsBeforeFraction is like itemsBefore, but for a point that may lie inside a part: the fraction
// numerator/denominator of the way through this turn. Like shareStart, it rounds the exact running total up.
//
// The example in the comments is the midpoint of turn 1, with 3 items and 4 parts. Each share is exactly 0.75 items.
func (d division) itemsBeforeFraction(numerator, denominator int) int {
	// To stay with integers, measure in units of 1/d.parts of an item: quarters, in the example.
	turnStart := d.turn * d.items                                   // 3 quarters: the turn begins after one share
	distance := mulDivCeil(numerator*d.parts, d.items, denominator) // 6 quarters: half of the turn's 3 items

	itemsBeforePoint := intmath.CeilDiv(turnStart+distance, d.parts) // 9 quarters, rounded up to 3 items
	itemsBeforeTurn := d.shareStart(d.turn)                          // 3 quarters, rounded up to 1 item
	return itemsBeforePoint - itemsBeforeTurn
}

// partOf returns the part that gets this turn's i-th item. Part 0 gets the first items, part 1 the next, and so on.
func (d division) partOf(i int) int {
	share := d.shareOf(d.shareStart(d.turn) + i)
	return share - d.turn
}

// itemsInEarlierTurns returns the number of items that a part got in turns 0 to d.turn-1.
// In those turns, it got the consecutive shares part, part+1, and so on.
func (d division) itemsInEarlierTurns(part int) int {
	return d.shareStart(d.turn+part) - d.shareStart(part)
}

// turnOf returns the turn in which a part gets its k-th item, with k counted from the start of turn 0.
// In the table above, part 1 gets one item and then two, so k = 0, 1 and 2 are in the turns 0, 1 and 1.
func (d division) turnOf(part, k int) int {
	share := d.shareOf(d.shareStart(part) + k)
	return share - part
}
