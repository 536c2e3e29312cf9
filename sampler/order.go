package sampler

import (
	"fmt"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/internal/torchrand"
)

// Order is the order in which an epoch reads the samples, before they are divided among the
// ranks. It may repeat or omit samples, for example to draw them by weight.
type Order interface {
	// Len returns the number of positions in an epoch.
	Len() int
	// Epoch returns the order of an epoch: at(pos) is the sample at position
	// pos, from 0 to Len()-1. It depends only on the arguments. at is safe for
	// concurrent use.
	Epoch(seed uint64, epoch int) (at func(pos int) int)
	// String returns the name, version and parameters of the order, such as
	// "keyed/1(60000)". Orders with the same string must be the same, so a
	// change to an order needs a new version.
	String() string
}

// Sequential returns the order 0, 1, …, n-1. It panics if n is negative.
func Sequential(n int) Order { return sequential(checkLength(n)) }

type sequential int

func (n sequential) Len() int                            { return int(n) }
func (n sequential) String() string                      { return fmt.Sprintf("sequential/1(%d)", int(n)) }
func (n sequential) Epoch(uint64, int) func(pos int) int { return func(pos int) int { return pos } }
func (n sequential) Inverse(uint64, int) func(sample int) int {
	return func(sample int) int { return sample }
}

// Torch returns the order of PyTorch 2's DistributedSampler, bit for bit:
// torch.randperm(n) on the CPU, seeded with seed+epoch. It panics if n is
// negative.
//
// PyTorch uses only the low 32 bits of that sum. So epoch 1 of seed 0 has the
// same order as epoch 0 of seed 1 and of seed 2^32+1. Shuffled has no such
// repetitions.
//
// An epoch uses 4 bytes per sample (8 if n is above 2^31). The order is computed
// as it is read: a million samples take about 0.1 ms before the first sample
// and 2 to 3 ms in total. With 214,748,364 samples or more, PyTorch uses a different
// algorithm, and Epoch computes the whole order first.
func Torch(n int) Order { return torch(checkLength(n)) }

type torch int

func (n torch) Len() int       { return int(n) }
func (n torch) String() string { return fmt.Sprintf("torch/2(%d)", int(n)) }

func (n torch) Epoch(seed uint64, epoch int) func(pos int) int {
	return torchrand.Perm(torchrand.New(seed+uint64(epoch)), int(n))
}

func (n torch) Inverse(seed uint64, epoch int) func(sample int) int {
	at := n.Epoch(seed, epoch)
	if n-1 <= math.MaxInt32 {
		return invert(at, make([]int32, n))
	}
	return invert(at, make([]int64, n))
}

// invert returns the inverse of the permutation sampleAt: a function that maps a sample index to its position. The
// positions are precomputed in table, which must be as long as the permutation.
func invert[T int32 | int64](sampleAt func(pos int) int, table []T) func(sample int) int {
	for pos := range table {
		table[sampleAt(pos)] = T(pos)
	}
	return func(sample int) int { return int(table[sample]) }
}

func checkSample(sample, n int) {
	if uint(sample) >= uint(n) {
		panic(fmt.Sprintf("sampler: sample %d is out of range for %d samples", sample, n))
	}
}

// checkLength returns n. It panics if n is negative.
func checkLength(n int) int {
	if n < 0 {
		panic(fmt.Sprintf("sampler: invalid number of samples %d: must not be negative", n))
	}
	return n
}

// findInterval returns the index of the interval that contains x, given the sorted starts of adjacent intervals.
// For example, with the starts 0 4 9, the numbers 4 to 8 are in interval 1.
func findInterval(starts []int, x int) int {
	next, _ := slices.BinarySearch(starts, x+1)
	return next - 1
}
