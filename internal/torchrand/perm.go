package torchrand

import (
	"math"
	"sync"
	"sync/atomic"
)

// minLenFor64Bits is the permutation length at which PyTorch 2 switches to 64 random bits per position, to keep the
// modulo bias small.
const minLenFor64Bits = math.MaxUint32 / 20

// Perm returns the permutation that torch.randperm(n, generator=m) produces on the CPU in PyTorch 2, as a function
// from position to value. The function is safe for concurrent use. For n >= 214748364, PyTorch 1 produces different
// permutations.
//
// For smaller n, the permutation is computed lazily, and m must not be used until the last position has been read. At
// that point, m has consumed as many words as PyTorch's generator would have.
func Perm(m *MT19937, n int) (at func(pos int) int) {
	if n < minLenFor64Bits {
		return (&lazyShuffle{m: m, deltas: make([]int32, n)}).at
	}
	if n-1 <= math.MaxInt32 {
		return shuffleInsideOut(m, make([]int32, n))
	}
	return shuffleInsideOut(m, make([]int64, n))
}

// Both shuffles compute the random offsets for a few hundred positions in advance. The swap loop then does not wait
// for divisions, and the processor can overlap many memory loads.

// lazyShuffle is a Fisher-Yates shuffle that is computed on demand. Each position is swapped with itself or a later
// position, so its value is final after its swap.
type lazyShuffle struct {
	done   atomic.Int64 // number of leading positions whose values are final
	deltas []int32      // deltas[i] is the value at position i minus i, so all zeros is the identity

	mu sync.Mutex // held while advancing the shuffle
	m  *MT19937
}

func (s *lazyShuffle) at(pos int) int {
	if int64(pos) >= s.done.Load() {
		s.advanceTo(pos)
	}
	return pos + int(s.deltas[pos])
}

// advanceTo continues the shuffle until the values at positions 0 through pos are final.
func (s *lazyShuffle) advanceTo(pos int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for done := int(s.done.Load()); done <= pos && done < len(s.deltas)-1; s.done.Store(int64(done)) {
		left := s.deltas[done:]
		distances := s.m.nextWords(len(left) - 1)
		remainders(distances, uint32(len(left)))
		ahead := left[:len(distances)]
		for k, d := range distances[:len(ahead)] {
			z := k + int(d)
			ahead[k], left[z] = left[z]+int32(d), ahead[k]-int32(d)
		}
		done += len(distances)
	}
}

// remaindersGeneric sets draws[k] to draws[k] % (n-k). All divisors must be between 2 and 2^31-1.
func remaindersGeneric(draws []uint32, n uint32) {
	for k := range draws {
		draws[k] %= n - uint32(k)
	}
}

// shuffleInsideOut fills p with a random permutation, using the inside-out Fisher-Yates algorithm. It returns a
// function that looks up the value at a position.
func shuffleInsideOut[T int32 | int64](m *MT19937, p []T) (at func(pos int) int) {
	var places [words]uint64
	for first := 0; first < len(p); first += len(places) {
		ahead := places[:min(len(places), len(p)-first)]
		for k := range ahead {
			ahead[k] = m.Uint64() % uint64(first+k+1)
		}
		for k, z := range ahead {
			p[first+k] = p[z]
			p[z] = T(first + k)
		}
	}
	return func(pos int) int { return int(p[pos]) }
}
