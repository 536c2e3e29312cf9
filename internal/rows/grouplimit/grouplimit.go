// Package grouplimit chooses replacements for bad samples so that their group stays within its size limit. A group is
// a length bucket or a packed row.
//
// Among all choices that fit, [Limit.Replace] prefers the one that replaces the most samples, and then the one with
// the earliest candidates. This ranking does not depend on which samples are known to be bad. So the first choice
// that can be read is always the same, regardless of which bad samples earlier steps have found.
package grouplimit

import (
	"cmp"
	"iter"
	"math"
	"slices"
)

// Limit describes the capacity of a group of samples.
type Limit struct {
	// Packed is true if a group's size is the sum of its sample lengths. Otherwise, every sample is padded to the
	// longest.
	Packed bool
	Size   func(sample int) float64 // returns the capacity of the group that contains sample
	Length func(sample int) float64
}

// groupStats holds the number of samples in a group, and their total and maximum length.
type groupStats struct {
	samples      int
	sum, longest float64
}

// add returns a copy of l that also counts n samples of the given length.
func (l groupStats) add(n int, length float64) groupStats {
	if n == 0 {
		return l
	}
	// The conversion prevents a fused multiply-add, so that all CPUs get the same result.
	return groupStats{l.samples + n, l.sum + float64(float64(n)*length), max(l.longest, length)}
}

// Replace replaces the bad samples in group, in place. candidates yields the possible replacements for a sample, best
// first. If not all replacements fit in the group, the last bad samples are left unchanged.
func (l *Limit) Replace(group []int, isBad func(sample int) bool, candidates func(sample int) iter.Seq[int]) {
	var good, bad, places []int
	for i, sample := range group {
		if isBad(sample) {
			bad = append(bad, sample)
			places = append(places, i)
		} else {
			good = append(good, sample)
		}
	}
	if bad == nil {
		return
	}
	for i, other := range l.chooseReplacements(good, bad, candidates) {
		group[places[i]] = other
	}
}

// chooseReplacements returns replacements for as many bad samples as possible, in order, so that the replacements and
// the good samples together stay within the group's size limit.
func (l *Limit) chooseReplacements(good, bad []int, candidates func(sample int) iter.Seq[int]) []int {
	size := l.Size(bad[0])
	fits := func(group groupStats) bool {
		if l.Packed {
			return group.sum <= size
		}
		return float64(group.samples)*group.longest <= size
	}
	var kept groupStats
	for _, sample := range good {
		kept = kept.add(1, l.Length(sample))
	}
	// choose picks replacements for the first n bad samples. Each pick leaves space for the remaining replacements,
	// assuming that they have the length shortest.
	choose := func(n int, shortest float64) (chosen []int) {
		group := kept
		for i, sample := range bad[:n] {
			for other := range candidates(sample) {
				if more := group.add(1, l.Length(other)); fits(more.add(n-i-1, shortest)) {
					group = more
					chosen = append(chosen, other)
					break
				}
			}
			if len(chosen) == i {
				break
			}
		}
		return chosen
	}
	if chosen := choose(len(bad), 0); len(chosen) == len(bad) { // fast path: avoid scanning all candidates
		return chosen
	}
	shortest := math.Inf(1)
	for other := range candidates(bad[0]) {
		shortest = min(shortest, l.Length(other))
	}
	n := len(bad)
	for n > 0 && !fits(kept.add(n, shortest)) {
		n--
	}
	return choose(n, shortest)
}

// FittingFirst reorders the replacement candidates for sample, for a caller that cannot shrink the sample's bucket.
// rows is the number of rows in the bucket. The candidates that fit are yielded first. If any candidates remain, it
// calls exceeds, and then yields them from shortest to longest.
func (l *Limit) FittingFirst(candidates iter.Seq[int], sample, rows int, exceeds func()) iter.Seq[int] {
	return func(yield func(int) bool) {
		var longer []int
		for other := range candidates {
			if float64(rows)*l.Length(other) > l.Size(sample) {
				longer = append(longer, other)
			} else if !yield(other) {
				return
			}
		}
		if len(longer) > 0 {
			exceeds()
		}
		slices.SortStableFunc(longer, func(a, b int) int { return cmp.Compare(l.Length(a), l.Length(b)) })
		slices.Values(longer)(yield)
	}
}

// Failure is an error that a read function may return to batch.ReplaceBadFrom in place of Err, to limit the size of the
// groups after the replacement. The limit comes with the error because it is computed only after a sample has failed.
type Failure struct {
	Err   error
	Limit *Limit // nil if there is no limit
}

// Error returns the message of Err.
func (f Failure) Error() string { return f.Err.Error() }
