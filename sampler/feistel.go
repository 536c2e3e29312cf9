package sampler

import (
	"math/bits"
	"slices"
)

// A feistel is a Feistel network: given random keys, it permutes the numbers below n without storing a table.
//
// It splits a number into two halves, high·2^lowBits + low. Both have about √n possible values: low has lowBits bits,
// and high is below radix. One round adds a hash of high to low, and the next adds a hash of low to high,
// each wrapping around within its half. Every round can be undone, so no two numbers have the same result.
//
// The halves may cover a few more numbers than n. If a result is n or more, it goes through the network again.
// For example, for n = 100, lowBits is 3 and radix is 13. That covers 0 to 103, so 100 to 103 go through again.
type feistel struct {
	n       uint64
	radix   uint64 // exclusive upper bound of the high half
	lowBits uint   // number of bits in the low half
	pairs   int    // number of pairs of rounds
}

// newFeistel returns a Feistel network that permutes the integers in [0, n).
func newFeistel(n int) feistel {
	width := bits.Len64(max(uint64(n), 1) - 1) // bits in the largest number, n-1
	lowBits := uint(width) / 2
	radix := (uint64(n) + 1<<lowBits - 1) >> lowBits // n / 2^lowBits, rounded up
	return feistel{n: uint64(n), radix: radix, lowBits: lowBits, pairs: int(pairsByWidth[width])}
}

// forward applies the permutation to a number. tweak is XORed into the keys, so that one set of keys
// can produce many unrelated permutations.
func (f *feistel) forward(keys *roundKeys, tweak uint64, from int) int {
	lowBits, hashShift, lowMask := f.shiftsAndMask()
	for x := uint64(from); ; {
		high, low := x>>lowBits, x&lowMask
		for i := range keys[:f.pairs] {
			high, low = f.roundPair(keys[i].forLow^tweak, keys[i].forHigh^tweak, high, low, hashShift, lowMask)
		}
		if x = high<<lowBits | low; x < f.n {
			return int(x)
		}
	}
}

// shiftsAndMask returns the constants shared by all Feistel rounds. lowBits is the width of a number's low half, and
// lowMask selects that half. Shifting a 64-bit hash right by hashShift leaves lowBits bits.
//
// In this file, &63 on a shift count only lets the compiler omit a range check.
func (f *feistel) shiftsAndMask() (lowBits, hashShift uint, lowMask uint64) {
	lowBits = f.lowBits & 63
	return lowBits, (64 - lowBits) & 63, 1<<lowBits - 1
}

// roundPair applies two Feistel rounds, one to each half of a number, and returns the new high and low halves.
func (f *feistel) roundPair(lowKey, highKey, high, low uint64, hashShift uint, lowMask uint64) (uint64, uint64) {
	low = (low + hash(high^lowKey)>>(hashShift&63)) & lowMask
	add, _ := bits.Mul64(hash(low^highKey), f.radix) // scales the hash to [0, radix)
	if high += add; high >= f.radix {
		high -= f.radix
	}
	return high, low
}

// hash scrambles x so that the high bits of the result are well mixed. The first multiplier is 2^64 divided by the
// golden ratio, and the second comes from degski's 64-bit integer hash.
func hash(x uint64) uint64 {
	x *= 0x9e3779b97f4a7c15
	x ^= x >> 32
	return x * 0xd6e8feb86659fd93
}

// backward is the inverse of forward. It undoes the rounds, last to first.
func (f *feistel) backward(keys *roundKeys, tweak uint64, to int) int {
	lowBits, hashShift, lowMask := f.shiftsAndMask()
	for x := uint64(to); ; {
		high, low := x>>lowBits, x&lowMask
		for _, key := range slices.Backward(keys[:f.pairs]) {
			lowKey, highKey := key.forLow^tweak, key.forHigh^tweak
			added, _ := bits.Mul64(hash(low^highKey), f.radix)
			if high < added {
				high += f.radix
			}
			high -= added
			low = (low - hash(high^lowKey)>>hashShift) & lowMask
		}
		if x = high<<lowBits | low; x < f.n {
			return int(x)
		}
	}
}

// forwardAll applies the permutation to each element of numbers, in place, like forward. It runs each pair of rounds
// over the whole slice before starting the next, so that the CPU can process several elements at once.
func (f *feistel) forwardAll(keys *roundKeys, tweak uint64, numbers []int) {
	if len(numbers) == 1 { // common in packed rows, and faster without the loops below
		numbers[0] = f.forward(keys, tweak, numbers[0])
		return
	}
	lowBits, hashShift, lowMask := f.shiftsAndMask()
	for i := range keys[:f.pairs] {
		lowKey, highKey := keys[i].forLow^tweak, keys[i].forHigh^tweak
		rest := f.roundPairSIMD(numbers, lowKey, highKey) // returns the numbers that it could not process
		for k, x := range rest {
			high, low := f.roundPair(lowKey, highKey, uint64(x)>>lowBits, uint64(x)&lowMask, hashShift, lowMask)
			rest[k] = int(high<<lowBits | low)
		}
	}
	// Results that are out of range go through the network again.
	for i, x := range numbers {
		if uint64(x) >= f.n {
			numbers[i] = f.forward(keys, tweak, x)
		}
	}
}
