package view

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"iter"
	"math"
	"slices"
)

// This file contains helpers for lists of row numbers and counts.

// prefixSums returns the cumulative sums of counts, starting with 0. For example, [3, 50] yields [0, 3, 53].
func prefixSums(counts []int) []int {
	sums := make([]int, len(counts)+1)
	for i, n := range counts {
		sums[i+1] = sums[i] + n
	}
	return sums
}

// intervalIndex returns the largest i such that starts[i] <= x, or -1 if there is none. starts must be sorted.
func intervalIndex(starts []int, x int) int {
	next, _ := slices.BinarySearch(starts, x+1)
	return next - 1
}

// rowRange returns the numbers from first to end-1.
func rowRange(first, end int) []int {
	rows := make([]int, end-first)
	for i := range rows {
		rows[i] = first + i
	}
	return rows
}

// rowsAt returns rows[i] for each i in indexes.
func rowsAt(rows, indexes []int) []int {
	selected := make([]int, len(indexes))
	for k, i := range indexes {
		selected[k] = rows[i]
	}
	return selected
}

// hashNumbers returns the first 8 bytes of the SHA-256 hash of numbers, in hexadecimal.
func hashNumbers[T int | int32 | float64](numbers []T) string {
	return hashNumberSeq(slices.Values(numbers))
}

// hashNumberSeq is like hashNumbers but takes an iterator.
func hashNumberSeq[T int | int32 | float64](numbers iter.Seq[T]) string {
	hash := sha256.New()
	buffer := make([]byte, 0, 4096)
	for x := range numbers {
		buffer = binary.NativeEndian.AppendUint64(buffer, math.Float64bits(float64(x)))
		if len(buffer) == cap(buffer) {
			hash.Write(buffer)
			buffer = buffer[:0]
		}
	}
	hash.Write(buffer)
	return fmt.Sprintf("%.8x", hash.Sum(nil))
}
