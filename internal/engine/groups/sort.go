package groups

import (
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/sampler"
)

// This file sorts pieces by length in linear time. A piece is a document, or a part of a long one.
// Saved states depend on the exact order, including that of ties.

// A countingSort sorts pieces by a small integer key, and keeps the order of pieces with equal keys.
// The number of pieces with each key must be known in advance.
//
// For example, with 2 pieces of key 0 and 3 of key 1, ends starts as [0 2]. Once all are added, it is [2 5].
type countingSort struct {
	pieces []piece // sorted, once all have been added
	ends   []int   // for each key, the index in pieces at which its next piece goes
}

// newCountingSort prepares a counting sort for counts[key] elements with each key. It takes ownership of counts.
func newCountingSort(counts []int) countingSort {
	total := 0
	for key, count := range counts {
		counts[key] = total // the start of the key's space
		total += count
	}
	return countingSort{pieces: make([]piece, total), ends: counts}
}

func (s *countingSort) add(key int, p piece) {
	s.pieces[s.ends[key]] = p
	s.ends[key]++
}

// count returns the number of elements with the given key. It is valid only after all elements have been added.
func (s *countingSort) count(key int) int {
	if key == 0 {
		return s.ends[0]
	}
	return s.ends[key] - s.ends[key-1]
}

// splitAndSort splits documents with the given lengths into pieces of at most size tokens, and sorts the pieces longest
// first. The sort key is size minus the piece's length. An empty document produces one empty piece.
//
// Pieces of equal length are shuffled with a fixed seed, since neighbors in the data are often similar.
func splitAndSort(lengths []int, size int) countingSort {
	keyOf := func(documentLength, offset int) int {
		pieceLength := min(size, documentLength-offset)
		return size - pieceLength
	}
	counts := make([]int, size+1)
	for _, length := range lengths {
		for offset := 0; offset < max(1, length); offset += size { // runs once for an empty document
			counts[keyOf(length, offset)]++
		}
	}
	sorted := newCountingSort(counts)
	shuffled := sampler.Distributed{Order: sampler.Shuffled(len(lengths))}
	for document := range shuffled.Epoch(0, 0) {
		length := lengths[document]
		for offset := 0; offset < max(1, length); offset += size {
			sorted.add(keyOf(length, offset), piece{uint32(document), uint32(offset)})
		}
	}
	return sorted
}

// sortByApproxLength returns the documents sorted by decreasing length. To allow a counting sort, it quantizes the
// lengths to 65,536 levels. Ties are shuffled with a fixed seed.
func sortByApproxLength(lengths []float64) []piece {
	const levels = 1 << 16
	longest := max(slices.Max(lengths), math.SmallestNonzeroFloat64) // never 0, since level divides by it
	// The longest documents are on level 0, those of half that length on level 32,768, and empty ones on level 65,536.
	level := func(length float64) int { return levels - int(math.Ceil(length/longest*levels)) }
	counts := make([]int, levels+1)
	for _, length := range lengths {
		counts[level(length)]++
	}
	sorted := newCountingSort(counts)
	shuffled := sampler.Distributed{Order: sampler.Shuffled(len(lengths))}
	for document := range shuffled.Epoch(0, 0) {
		sorted.add(level(lengths[document]), piece{document: uint32(document)})
	}
	return sorted.pieces
}
