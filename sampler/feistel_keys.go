package sampler

import (
	"math/bits"
	"math/rand/v2"

	"github.com/shardfeed/shardfeed/internal/base/intmath"
)

// This file provides the random keys for the Feistel network that shuffles samples (see feistel.go).
// The network splits a number into a low and a high half, and scrambles them in pairs of rounds, one for each half.

// maxPairs is the largest number of pairs of rounds that any network uses.
const maxPairs = 12

// roundKeys holds the two keys of each pair of rounds.
type roundKeys [maxPairs]struct{ forLow, forHigh uint64 }

// randomize generates random keys for the given number of Feistel round pairs.
func (k *roundKeys) randomize(pairs int, random *rand.PCG) {
	for i := range k[:pairs] {
		k[i].forLow = random.Uint64()
		k[i].forHigh = random.Uint64()
	}
}

// sharedKeys holds the key material for a family of independent permutations, such as one per shard. As in a tweakable
// cipher, the permutations share their round keys, and differ only in a value called the tweak.
type sharedKeys struct {
	keys roundKeys
	// The random constants of the hash function that computes the tweaks.
	salt, oddFactor uint64
}

func newSharedKeys(random *rand.PCG) (k sharedKeys) {
	k.keys.randomize(maxPairs, random)
	k.salt = random.Uint64()
	k.oddFactor = random.Uint64() | 1
	return k
}

// tweak hashes id to a value that is XORed into the round keys, so that each id selects a different permutation.
func (k *sharedKeys) tweak(id int) uint64 {
	high, low := bits.Mul64(uint64(id)^k.salt, k.oddFactor)
	return high ^ low
}

// numRoundPairs returns the number of pairs of rounds for numbers of width bits. Small datasets get more
// rounds: a million samples (20 bits) get 3 pairs, and a hundred samples (7 bits) get 6.
//
// Too few rounds leave a bias: the distance between two outputs equals the distance between their inputs more
// often than in a truly random order. With 2 pairs, a chi-square test detects that after a few epochs. Each extra pair
// divides the bias by about 2^width, so 20/width extra pairs keep it undetectable for about 2^20 epochs.
func numRoundPairs(width int) int {
	halfWidth := max(1, width/2)
	extraPairs := intmath.CeilDiv(10, halfWidth) // about 20/width, with both divisions rounded toward more pairs
	return 2 + extraPairs
}

// pairsByWidth caches the results of numRoundPairs, to avoid its division.
var pairsByWidth = func() (p [65]uint8) {
	for width := range p {
		p[width] = uint8(numRoundPairs(width))
	}
	return p
}()
