// Package grouplimit chooses replacements that keep a bucket or a packed row within its limit.
//
// Of all choices that fit, [Limit.Replace] takes the one that replaces the most samples, and then the one
// whose candidates come first. This order doesn't depend on which samples are known to be bad. So once a
// choice can be read, it is the one that full knowledge would give, no matter which bad samples earlier steps have found.
package grouplimit

import (
	"cmp"
	"context"
	"iter"
	"math"
	"slices"
)

// Limit says how much a group of samples may hold.
type Limit struct {
	// Packed says that a group takes the sum of its lengths. Otherwise all are padded to the longest.
	Packed bool
	Size   func(sample int) float64 // the room in the group that has a sample
	Length func(sample int) float64
}

// load describes the samples that a group has so far.
type load struct {
	samples      int
	sum, longest float64
}

// with returns the load with n more samples of a length.
func (l load) with(n int, length float64) load {
	if n == 0 {
		return l
	}
	return load{l.samples + n, l.sum + float64(float64(n)*length), max(l.longest, length)} // unfused, so that all processors agree
}

// Replace puts other samples in place of the bad ones of a group. candidates yields the samples that may
// replace one, the best first. If the group has no room to replace them all, the last bad ones stay.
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
	for i, other := range l.fill(good, bad, candidates) {
		group[places[i]] = other
	}
}

// fill returns replacements for as many of the bad samples as fit beside the good ones.
func (l *Limit) fill(good, bad []int, candidates func(sample int) iter.Seq[int]) []int {
	size := l.Size(bad[0])
	fits := func(group load) bool {
		if l.Packed {
			return group.sum <= size
		}
		return float64(group.samples)*group.longest <= size
	}
	var kept load
	for _, sample := range good {
		kept = kept.with(1, l.Length(sample))
	}
	// choose replaces the first n bad samples. Each leaves room for the later ones, if they have the length shortest.
	choose := func(n int, shortest float64) (chosen []int) {
		group := kept
		for i, sample := range bad[:n] {
			for other := range candidates(sample) {
				if more := group.with(1, l.Length(other)); fits(more.with(n-i-1, shortest)) {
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
	if chosen := choose(len(bad), 0); len(chosen) == len(bad) { // the usual case needs no look at all candidates
		return chosen
	}
	shortest := math.Inf(1)
	for other := range candidates(bad[0]) {
		shortest = min(shortest, l.Length(other))
	}
	n := len(bad)
	for n > 0 && !fits(kept.with(n, shortest)) {
		n--
	}
	return choose(n, shortest)
}

// FittingFirst reorders the candidates for one of the samples in a bucket of so many rows, for a caller
// that can't make the bucket smaller. Those that fit come first. The others follow from the shortest
// to the longest, after a call of exceeds.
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

type limitKey struct{}

// With returns a context for reading steps whose groups may have a limit. limit is called only after a
// sample has failed, and may return nil.
func With(ctx context.Context, limit func() *Limit) context.Context {
	return context.WithValue(ctx, limitKey{}, limit)
}

// Of returns the limit in a context, or nil.
func Of(ctx context.Context) *Limit {
	if limit, ok := ctx.Value(limitKey{}).(func() *Limit); ok {
		return limit()
	}
	return nil
}
