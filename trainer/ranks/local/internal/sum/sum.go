// Package sum adds vectors in rank order, so that the result is bitwise identical no matter which rank computes it.
package sum

import "github.com/viterin/vek/vek32"

// blockLen is the number of values per vector that are summed at a time. It is small enough for blocks from several
// vectors to fit in the L1 cache.
const blockLen = 2048

// valuesPerCacheLine is the number of float32 values in a 64-byte cache line.
const valuesPerCacheLine = 16

// Partition splits n values among numRanks ranks, and returns the range [lo, hi) that rank should sum. The ranges are
// nearly equal in size, and no two ranks write to the same cache line.
func Partition(n, rank, numRanks int) (lo, hi int) {
	lines := (n + valuesPerCacheLine - 1) / valuesPerCacheLine
	perRank, remainder := lines/numRanks, lines%numRanks
	lo = perRank*rank + min(rank, remainder)
	hi = lo + perRank
	if rank < remainder {
		hi++
	}
	return min(lo*valuesPerCacheLine, n), min(hi*valuesPerCacheLine, n)
}

// Reduce computes the same sum as AllReduce, but stores it in vectors[dst]. It also overwrites vectors[0], which
// serves as the accumulator.
func Reduce(vectors [][]float32, dst int) {
	if dst == 0 {
		reduce(vectors, nil)
	} else {
		reduce(vectors, vectors[dst:dst+1])
	}
}

// AllReduce replaces every vector with the sum ((v0 + v1) + v2) + …, rounded to float32 after each addition. The
// vectors must have the same length.
func AllReduce(vectors [][]float32) { reduce(vectors, vectors[1:]) }

// reduce accumulates the element-wise sum of vectors in vectors[0], and copies it to each slice in outputs.
func reduce(vectors, outputs [][]float32) {
	n := len(vectors[0])
	for i := 0; i < n; i += blockLen {
		j := min(i+blockLen, n)
		sum := vectors[0][i:j]
		for _, v := range vectors[1:] {
			add(sum, v[i:j])
		}
		for _, v := range outputs {
			copy(v[i:j], sum)
		}
	}
}

// add computes x += y element-wise. The SIMD code and the plain loop used under the race detector produce bitwise
// identical results.
func add(x, y []float32) {
	if raceDetector {
		addLoop(x, y)
	} else {
		vek32.Add_Inplace(x, y)
	}
}

func addLoop(x, y []float32) {
	for i := range x {
		x[i] += y[i]
	}
}
