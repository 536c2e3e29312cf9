// Package torchrand implements the random numbers and permutations of PyTorch's
// CPU generator, bit for bit.
package torchrand

// MT19937 is a torch.Generator on the CPU: the 32-bit Mersenne Twister of
// Matsumoto and Nishimura (1998) with their init_genrand, as in ATen's
// MT19937RNGEngine.h. It is not safe for concurrent use.
type MT19937 struct {
	state     [2 * words]uint32 // the previous 624 words, then the current ones
	block     [words]uint32     // the tempered form of the current words, which is the output
	next      int               // index in block of the next word to draw
	generated int               // number of words computed since seeding

	seed          uint32
	isSeedPending bool // state is not yet initialized from seed; many generators are never used
	hasNormal     bool
}

const (
	words = 624
	far   = 397 // each word depends on the words 624, 623 and 624-far positions before it
)

// New returns a generator seeded as by manual_seed(seed). As in PyTorch, only the low 32 bits of the seed are used.
func New(seed uint64) *MT19937 {
	m := new(MT19937)
	m.Seed(seed)
	return m
}

// Seed resets the generator as manual_seed(seed) does.
func (m *MT19937) Seed(seed uint64) {
	m.next = words
	m.generated = 0
	m.seed = uint32(seed)
	m.isSeedPending = true
	m.hasNormal = false
}

// expandSeed initializes the generator's state from m.seed.
func (m *MT19937) expandSeed() {
	m.isSeedPending = false
	word := m.seed
	for j := range words {
		m.state[words+j] = word
		word = 1812433253*(word^word>>30) + uint32(j+1)
	}
}

// Drawn returns the number of words drawn since seeding.
func (m *MT19937) Drawn() int { return m.generated - (words - m.next) }

// Uint32 returns the next word, as PyTorch's random() does.
func (m *MT19937) Uint32() uint32 { return m.nextWords(1)[0] }

// Uint64 returns the next two words, high half first, as PyTorch's random64()
// does.
func (m *MT19937) Uint64() uint64 {
	high := uint64(m.Uint32())
	return high<<32 | uint64(m.Uint32())
}

// Float64 returns a random number in [0, 1), as PyTorch's uniform distribution does for float64.
func (m *MT19937) Float64() float64 { return float64(m.Uint64()&(1<<53-1)) / (1 << 53) }

// Fill fills dst with the next words.
func (m *MT19937) Fill(dst []uint32) {
	for len(dst) > 0 {
		dst = dst[copy(dst, m.nextWords(len(dst))):]
	}
}

// nextWords returns the next 32-bit outputs of the generator: at least one, and at most limit. The slice is valid
// until the generator is used again.
func (m *MT19937) nextWords(limit int) []uint32 {
	if m.next == words {
		if m.isSeedPending {
			m.expandSeed()
		}
		copy(m.state[:words], m.state[words:])
		renew(&m.state, &m.block)
		m.next = 0
		m.generated += words
	}
	first := m.next
	m.next += min(limit, words-first)
	return m.block[first:m.next]
}

// renewGeneric is the pure Go implementation of the Mersenne Twister's state update. It computes the second half of
// state from the first half, and writes the tempered outputs to block.
func renewGeneric(state *[2 * words]uint32, block *[words]uint32) {
	for k := range words {
		y := state[k]&0x80000000 | state[k+1]&0x7fffffff
		y = state[k+far] ^ y>>1 ^ -(y&1)&0x9908b0df
		state[k+words] = y
		block[k] = temper(y)
	}
}

// temper applies the Mersenne Twister's tempering transform, which turns a state word into an output value.
func temper(y uint32) uint32 {
	y ^= y >> 11
	y ^= y << 7 & 0x9d2c5680
	y ^= y << 15 & 0xefc60000
	return y ^ y>>18
}
