package torchrand

import (
	"math"
	"sync"
	"sync/atomic"
)

// wide is the length from which PyTorch 2 draws 64 bits for each position, to
// keep the bias of the remainder small.
const wide = math.MaxUint32 / 20

// Perm returns torch.randperm(n, generator=m) on the CPU in PyTorch 2: at(pos)
// is the number at pos. at is safe for concurrent use. From n = 214748364 on,
// PyTorch 1 gives other permutations.
//
// Below that length, the permutation is computed as it is read, and m must not
// be used until the last position was read. Then m has drawn as many words as
// PyTorch's generator.
func Perm(m *MT19937, n int) (at func(pos int) int) {
	if n < wide {
		return (&shuffle{m: m, moved: make([]int32, n)}).at
	}
	if n-1 <= math.MaxInt32 {
		return insideOut(m, make([]int32, n))
	}
	return insideOut(m, make([]int64, n))
}

// Both shuffles compute the remainders for a few hundred positions ahead. Then
// the loop that swaps doesn't wait for them, and the processor can load many
// places at once.

// shuffle swaps each position but the last with itself or a later one. So a
// position is final once it was swapped.
type shuffle struct {
	done  atomic.Int64 // number of final positions
	moved []int32      // the number at each position minus the position, so zeroed memory is the identity

	making sync.Mutex // held while done grows
	m      *MT19937
}

func (s *shuffle) at(pos int) int {
	if int64(pos) >= s.done.Load() {
		s.upTo(pos)
	}
	return pos + int(s.moved[pos])
}

// upTo makes all positions up to pos final.
func (s *shuffle) upTo(pos int) {
	s.making.Lock()
	defer s.making.Unlock()
	for done := int(s.done.Load()); done <= pos && done < len(s.moved)-1; s.done.Store(int64(done)) {
		left := s.moved[done:]
		distances := s.m.take(len(left) - 1)
		remainders(distances, uint32(len(left)))
		ahead := left[:len(distances)]
		for k, d := range distances[:len(ahead)] {
			z := k + int(d)
			ahead[k], left[z] = left[z]+int32(d), ahead[k]-int32(d)
		}
		done += len(distances)
	}
}

// remaindersPlain sets draws[k] to draws[k] % (n-k). All divisors are between 2
// and 2^31-1.
func remaindersPlain(draws []uint32, n uint32) {
	for k := range draws {
		draws[k] %= n - uint32(k)
	}
}

// insideOut inserts the numbers one by one. Each takes the place of an earlier
// one, which moves to the end.
func insideOut[T int32 | int64](m *MT19937, p []T) (at func(pos int) int) {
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
