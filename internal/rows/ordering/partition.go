package ordering

import "github.com/shardfeed/shardfeed/internal/base/intmath"

// A Partition divides a number of items among a number of parts, as evenly as possible. If there is a remainder, the
// parts that get an extra item are evenly spaced.
//
// The partitioning is repeated, for example once per epoch, and each repetition is a round. From one round to the next,
// the extra items move by one part, so that no part gets ahead. For 6 items and 4 parts, the sizes of the parts
// are a sliding window over the infinite size sequence 2 1 2 1 2 1 ...
//
//	term            0 1 2 3 4 5
//	round 0         2 1 2 1
//	round 1           1 2 1 2
//	round 2             2 1 2 1
//
// So in round t, part p has the size given by term t+p.
type Partition struct{ Items, Parts, Round int }

// prefixSum returns the total size of the first n parts, wrapping around if n exceeds the number of parts. For example,
// 6 items in 4 parts have the sizes 2 1 2 1, so n = 0, 1, 2, 3 yields 0, 2, 3, 5.
func (d Partition) prefixSum(n int) int { return mulAddDiv(n, d.Items, d.Parts-1, d.Parts) }

// searchPrefixSum returns the largest n such that the first n parts all end before the given item, that is,
// prefixSum(n) <= item. With the part sizes 2 1 2 1, items 0 to 5 map to 0 0 1 2 2 3.
func (d Partition) searchPrefixSum(item int) int { return MulDiv(item, d.Parts, d.Items) }

// Size returns the number of items assigned to part in the current round.
func (d Partition) Size(part int) int {
	term := d.Round + part
	return d.prefixSum(term+1) - d.prefixSum(term)
}

// ItemsBefore returns the total number of items assigned to parts 0 through part-1 in the current round.
func (d Partition) ItemsBefore(part int) int { return d.prefixSum(d.Round+part) - d.prefixSum(d.Round) }

// ItemsBeforeFraction returns the number of items in the first numerator/denominator of the current round. Unlike with
// ItemsBefore, the boundary may lie inside a part. As in prefixSum, the exact running total is rounded up.
//
// The example in the comments is the midpoint of round 1, with 3 items and 4 parts. Before rounding, each part holds
// 0.75 items.
func (d Partition) ItemsBeforeFraction(numerator, denominator int) int {
	// To stay with integers, measure in units of 1/d.Parts of an item: quarters, in the example.
	roundStart := d.Round * d.Items                                 // 3 quarters: the round begins after one term
	distance := MulDivCeil(numerator*d.Parts, d.Items, denominator) // 6 quarters: half of the round's 3 items

	itemsBeforePoint := intmath.CeilDiv(roundStart+distance, d.Parts) // 9 quarters, rounded up to 3 items
	itemsBeforeRound := d.prefixSum(d.Round)                          // 3 quarters, rounded up to 1 item
	return itemsBeforePoint - itemsBeforeRound
}

// PartOf returns the index of the part that contains item i in the current round. Each part is a contiguous range of
// items.
func (d Partition) PartOf(i int) int {
	term := d.searchPrefixSum(d.prefixSum(d.Round) + i)
	return term - d.Round
}

// ItemsInEarlierRounds returns the total number of items assigned to part in rounds 0 through d.Round-1.
func (d Partition) ItemsInEarlierRounds(part int) int {
	return d.prefixSum(d.Round+part) - d.prefixSum(part)
}

// roundOf returns the round in which part receives its k-th item, counting from 0 across all rounds. For example, if
// the part receives one item in round 0 and two in round 1, then k = 0, 1, 2 map to rounds 0, 1, 1.
func (d Partition) roundOf(part, k int) int {
	term := d.searchPrefixSum(d.prefixSum(part) + k)
	return term - part
}
