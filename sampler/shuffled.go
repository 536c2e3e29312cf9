package sampler

import (
	"fmt"
	"math/bits"
	"math/rand/v2"
	"slices"
)

// Shuffled returns a random order of n samples, a new one in each epoch. The
// order is computed, not stored: starting an epoch and reading any position
// take the same time for every n. It panics if n is negative.
//
// The order is a Feistel network with two radices (Black and Rogaway, Ciphers
// with Arbitrary Finite Domains, 2002). A number is split into l·2^k + r, where
// r is below 2^k, l is below a radix, and both bounds are near the square root
// of n. Each round adds a hash of l to r, modulo 2^k, or a hash of r to l,
// modulo the radix. Rounds can be undone, so the network is a permutation. If a
// result is n or more, it goes through the network again.
//
// The keys of the rounds are derived from n, the seed and the epoch with
// SHA-256, so orders with similar seeds or epochs are unrelated.
func Shuffled(n int) Order { return shuffled(checkLength(n)) }

type shuffled int

func (n shuffled) Len() int       { return int(n) }
func (n shuffled) String() string { return fmt.Sprintf("keyed/1(%d)", int(n)) }

func (n shuffled) Epoch(seed uint64, epoch int) func(pos int) int {
	return n.permutation(seed, epoch).at
}

// samplesOf returns a function that converts a slice of positions to their samples, in place.
func samplesOf(o Order, seed uint64, epoch int) func(positions []int) {
	if n, ok := o.(shuffled); ok {
		return n.permutation(seed, epoch).samples
	}
	at := o.Epoch(seed, epoch)
	return func(positions []int) {
		for i, pos := range positions {
			positions[i] = at(pos)
		}
	}
}

func (n shuffled) Inverse(seed uint64, epoch int) func(sample int) int {
	return n.permutation(seed, epoch).inverse
}

func (n shuffled) permutation(seed uint64, epoch int) *permutation {
	random := newGenerator("keyed/1", uint64(n), seed, uint64(epoch))
	return newPermutation(int(n), &random)
}

// A permutation is a Feistel network together with its round keys.
type permutation struct {
	network
	keys keys
}

func newPermutation(n int, random *rand.PCG) *permutation {
	p := &permutation{network: newNetwork(n)}
	p.keys.draw(p.pairs, random)
	return p
}

// at returns the sample at a position.
func (p *permutation) at(pos int) int {
	checkPosition(pos, int(p.n))
	return p.forward(&p.keys, 0, pos)
}

// inverse returns the position of a sample.
func (p *permutation) inverse(sample int) int {
	checkSample(sample, int(p.n))
	return p.backward(&p.keys, 0, sample)
}

// samples converts positions to their samples, in place. It applies each round to all positions before
// starting the next, so that the processor can work on several at once.
func (p *permutation) samples(positions []int) {
	// Each number x is split into the halves l = x>>low and r = x&mask, as described at Shuffled.
	low := p.low & 63 // number of bits in r; &63 lets the compiler omit a range check on shifts
	high := -low & 63 // 64 - low
	mask := uint64(1)<<low - 1
	for i := range p.keys[:p.pairs] {
		// Apply one pair of rounds: key a changes r, and key b changes l.
		a, b := p.keys[i][0], p.keys[i][1]
		rest := p.roundVectors(positions, a, b) // uses SIMD where possible, and returns the part that it left undone
		for k, x := range rest {
			l, r := p.round(a, b, uint64(x)>>low, uint64(x)&mask, high, mask)
			rest[k] = int(l<<low | r)
		}
	}
	// Results that are out of range go through the network again.
	for i, x := range positions {
		if uint64(x) >= p.n {
			positions[i] = p.forward(&p.keys, 0, x)
		}
	}
}

// A network is a Feistel network that permutes the numbers below n. See Shuffled for the halves l and r.
// For example, for n = 100, r has 3 bits and the radix is 13. That covers 0 to 103, so results of 100 to 103
// go through the network again.
type network struct {
	n     uint64
	radix uint64 // exclusive upper bound of l
	low   uint   // number of bits in r
	pairs int    // number of pairs of rounds
}

// keys holds two keys for each pair of rounds: one to change r, one to change
// l.
type keys [maxPairs][2]uint64

// draw fills in random keys for the given number of pairs of rounds.
func (k *keys) draw(pairs int, random *rand.PCG) {
	for i := range k[:pairs] {
		k[i] = [2]uint64{random.Uint64(), random.Uint64()}
	}
}

// newNetwork returns a network that permutes the numbers below n.
func newNetwork(n int) network {
	width := bits.Len64(max(uint64(n), 1) - 1) // bits in the largest number, n-1
	low := uint(width) / 2
	radix := (uint64(n) + 1<<low - 1) >> low // n / 2^low, rounded up
	return network{uint64(n), radix, low, int(pairsByWidth[width])}
}

const maxPairs = 12

// pairsByWidth caches the results of the function pairs, to avoid its division.
var pairsByWidth = func() (p [65]uint8) {
	for width := range p {
		p[width] = uint8(pairs(width))
	}
	return p
}()

// pairs returns the number of pairs of rounds for numbers of width bits. It is about 2 + 20/width, so small
// datasets get more rounds: a million samples (20 bits) get 3 pairs, and a hundred samples (7 bits) get 6.
//
// Too few rounds leave a bias: the distance between two outputs equals the distance between their inputs more
// often than in a truly random order. The formula keeps this bias undetectable for 2^20 epochs:
//
//   - With 2 pairs, each epoch adds about 1 to a chi-square statistic of the distances. The bias must therefore
//     be divided by 2^20.
//   - Each extra pair divides the bias by about 2^width, so 20/width extra pairs are enough.
func pairs(width int) int {
	halfWidth := max(1, width/2)
	extraPairs := (10 + halfWidth - 1) / halfWidth // 20/width, computed as 10/halfWidth and rounded up
	return 2 + extraPairs
}

// forward applies the permutation to a number. tweak is XORed into the keys, so that one set of keys
// can produce many unrelated permutations.
func (w *network) forward(keys *keys, tweak uint64, from int) int {
	low := w.low & 63
	high := -low & 63 // 64 - low
	mask := uint64(1)<<low - 1
	for x := uint64(from); ; {
		l, r := x>>low, x&mask
		for i := range keys[:w.pairs] {
			l, r = w.round(keys[i][0]^tweak, keys[i][1]^tweak, l, r, high, mask)
		}
		if x = l<<low | r; x < w.n {
			return int(x)
		}
	}
}

// round applies a pair of rounds: it updates r with key a, and then l with key b.
// Shifting a hash right by high leaves as many bits as r has, and mask wraps r around to that width.
func (w *network) round(a, b, l, r uint64, high uint, mask uint64) (uint64, uint64) {
	r = (r + hash(l^a)>>(high&63)) & mask
	add, _ := bits.Mul64(hash(r^b), w.radix) // scales the hash to [0, radix)
	if l += add; l >= w.radix {
		l -= w.radix
	}
	return l, r
}

// backward is the inverse of forward.
func (w *network) backward(keys *keys, tweak uint64, to int) int {
	low := w.low & 63
	high := -low & 63 // 64 - low
	mask := uint64(1)<<low - 1
	for x := uint64(to); ; {
		l, r := x>>low, x&mask
		for _, key := range slices.Backward(keys[:w.pairs]) {
			add, _ := bits.Mul64(hash(r^(key[1]^tweak)), w.radix)
			if l < add {
				l += w.radix
			}
			l -= add
			r = (r - hash(l^(key[0]^tweak))>>high) & mask
		}
		if x = l<<low | r; x < w.n {
			return int(x)
		}
	}
}

// hash mixes x into the high bits of the result. The first factor is 2^64
// divided by the golden ratio; the second is from degski's mixer.
func hash(x uint64) uint64 {
	x *= 0x9e3779b97f4a7c15
	x ^= x >> 32
	return x * 0xd6e8feb86659fd93
}
