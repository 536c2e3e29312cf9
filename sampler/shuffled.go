package sampler

import (
	"fmt"
	"math/rand/v2"

	"github.com/shardfeed/shardfeed/internal/rows/ordering"
)

// Shuffled returns a random order of n samples, a new one in each epoch. The
// order is computed, not stored: starting an epoch and reading any position
// take the same time for every n. It panics if n is negative.
//
// The order is a keyed permutation: a Feistel network with two radices (Black and Rogaway, Ciphers
// with Arbitrary Finite Domains, 2002). Its keys are derived from n, the seed and the epoch with
// SHA-256, so orders with similar seeds or epochs are unrelated.
func Shuffled(n int) Order { return shuffled(checkLength(n)) }

// shuffled is the Order that Shuffled returns. Its value is the number of samples. "keyed/1" names version 1 of
// the algorithm.
type shuffled int

func (n shuffled) Len() int       { return int(n) }
func (n shuffled) String() string { return fmt.Sprintf("keyed/1(%d)", int(n)) }

func (n shuffled) Epoch(seed uint64, epoch int) func(pos int) int {
	return n.permutation(seed, epoch).at
}

func (n shuffled) Inverse(seed uint64, epoch int) func(sample int) int {
	return n.permutation(seed, epoch).inverse
}

func (n shuffled) permutation(seed uint64, epoch int) *permutation {
	random := ordering.NewGenerator("keyed/1", uint64(n), seed, uint64(epoch))
	return newPermutation(int(n), &random)
}

// newBulkLookup returns a function that converts a slice of positions in an epoch to the sample indices that o yields
// at those positions, in place. It has fast paths for [Shuffled] and [Weighted].
func newBulkLookup(o Order, seed uint64, epoch int) func(positions []int) {
	switch o := o.(type) {
	case shuffled:
		return o.permutation(seed, epoch).permuteAll
	case *weighted:
		return o.bulkLookup(seed, epoch)
	}
	at := o.Epoch(seed, epoch)
	return func(positions []int) {
		for i, pos := range positions {
			positions[i] = at(pos)
		}
	}
}

// A permutation is a pseudorandom permutation of [0, n), computed on demand by a Feistel network. Its keys are not
// shared with other permutations, so it needs no tweak.
type permutation struct {
	feistel
	keys roundKeys
}

func newPermutation(n int, random *rand.PCG) *permutation {
	p := &permutation{feistel: newFeistel(n)}
	p.keys.randomize(p.pairs, random)
	return p
}

// at returns the element at index pos of the permutation.
func (p *permutation) at(pos int) int {
	ordering.CheckPosition(pos, int(p.n))
	return p.forward(&p.keys, 0, pos)
}

// inverse returns the index at which sample appears in the permutation.
func (p *permutation) inverse(sample int) int {
	checkSample(sample, int(p.n))
	return p.backward(&p.keys, 0, sample)
}

// permuteAll replaces each element pos of positions with p.at(pos), without checking its range.
func (p *permutation) permuteAll(positions []int) { p.forwardAll(&p.keys, 0, positions) }
