package bookmark

import (
	"math/bits"
	"slices"
)

// This file recognizes documents after the transform has changed. A checkpoint contains a fingerprint (a hash) of each
// document that some input rows produced. Those rows are transformed again, and the two lists of fingerprints are
// aligned. The saved fingerprints may be truncated to a few bits each, so short matches can occur by chance.

// MatchDocuments locates p's saved documents in the output of a new transform, whose document hashes are
// newFingerprints. It returns each document's new index, or -1 if it is missing or ambiguous. For example, if documents
// A, B, C became A, C, it returns [0, -1, 1].
func (p PartialInput) MatchDocuments(newFingerprints []uint32) []int {
	before := p.Fingerprints
	now := lowBits(newFingerprints, p.Bits) // truncated like the saved ones
	newIndex := alignSubsequence(before, now, p.Bits)
	if p.Bits < FullFingerprintBits {
		return newIndex
	}
	// A full fingerprint identifies a document by itself, provided that it is unique in both lists.
	for i, fingerprint := range before {
		match := slices.Index(now, fingerprint)
		if newIndex[i] >= 0 || match < 0 { // already matched, or missing
			continue
		}
		if isUnique(now, match) && isUnique(before, i) {
			newIndex[i] = match
		}
	}
	return newIndex
}

// isUnique reports whether values[i] occurs exactly once in values.
func isUnique(values []uint32, i int) bool {
	return slices.Index(values, values[i]) == i && !slices.Contains(values[i+1:], values[i])
}

// alignSubsequence aligns two lists of width-bit document hashes, assuming that documents were only added or only
// removed, as when a filter changes. It returns the index in current of each element of saved, or -1 if there is no
// reliable match.
func alignSubsequence(saved, current []uint32, width int) []int {
	newIndex := slices.Repeat([]int{-1}, len(saved))
	shortLen, longLen := min(len(saved), len(current)), max(len(saved), len(current))
	if !isMatchSignificant(shortLen, longLen, width) {
		return newIndex
	}
	if len(current) > len(saved) { // documents may have been added
		copy(newIndex, findSubsequence(saved, current)) // without a match, this copies nothing
		return newIndex
	}
	for i, oldIndex := range findSubsequence(current, saved) { // documents may have been removed
		if oldIndex >= 0 {
			newIndex[oldIndex] = i
		}
	}
	return newIndex
}

// isMatchSignificant reports whether a sequence of shortLen hashes, each width bits long, is very unlikely to occur by
// chance as a subsequence of longLen hashes.
//
// A match provides shortLen*width bits of evidence, minus log2 of the number of possible alignments. At least
// minMatchBits must remain. For example, 9 hashes of 7 bits provide 63 bits, and aligning them with 10 hashes costs at
// most 6.
func isMatchSignificant(shortLen, longLen, width int) bool {
	return shortLen*width-log2Binomial(longLen, shortLen) >= minMatchBits
}

// log2Binomial returns an upper bound for log2(n choose k).
func log2Binomial(n, k int) int {
	k = min(k, n-k) // n choose k equals n choose n-k
	if k <= 0 {
		return 0
	}
	// n choose k is below both 2^n and (e*n/k)^k.
	const log2E = 2                    // rounded up
	log2Ratio := bits.Len(uint(n / k)) // log2(n/k), rounded up
	return min(n, k*(log2E+log2Ratio))
}

// findSubsequence returns the index in long of each element of short, or nil if short is not a subsequence of
// long. An element that could be at several indexes gets -1: for 7, 5, 9 in 7, 5, 5, 9, the result is 0, -1, 3.
func findSubsequence(short, long []uint32) []int {
	// Put each element at its earliest possible index.
	indexes := make([]int, len(short))
	next := 0
	for i, f := range short {
		skipped := slices.Index(long[next:], f)
		if skipped < 0 {
			return nil
		}
		indexes[i] = next + skipped
		next = indexes[i] + 1
	}
	// Find each element's latest possible index. An index is certain only if the two agree.
	latest := len(long) - 1
	for i, f := range slices.Backward(short) {
		for long[latest] != f {
			latest--
		}
		if latest != indexes[i] {
			indexes[i] = -1
		}
		latest--
	}
	return indexes
}
