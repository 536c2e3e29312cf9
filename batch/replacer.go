package batch

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/internal/rows/grouplimit"
	"github.com/shardfeed/shardfeed/internal/rows/skipping"
)

// A replacer tracks the samples that are known to be unreadable and replaces them in later batches. Its markBad and
// replaceKnownBad methods lock mu; all other methods require mu to be held.
type replacer struct {
	allCandidates func(epoch, sample int) iter.Seq[int] // yields the possible replacements for a sample, best first
	report        func(*SampleError) error              // called once for each bad sample

	mu  sync.Mutex
	bad map[int]*SampleError // read errors, keyed by sample index
}

// markBad records e.Sample as unreadable and passes e to the report callback, unless the sample is already recorded. It
// returns an error if no replacement is available in the given epoch or if the callback fails.
func (r *replacer) markBad(e *SampleError, epoch int) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.isBad(e.Sample) { // another goroutine has found it
		return nil
	}
	if _, err := r.findReplacement(e, epoch); err != nil { // replaceKnownBad applies the replacement later
		return err
	}
	if err := r.report(e); err != nil {
		return err
	}
	if r.bad == nil {
		r.bad = map[int]*SampleError{}
	}
	r.bad[e.Sample] = e
	return nil
}

// replaceKnownBad returns the given step with substitutes for the samples that are known to be unreadable. During
// evaluation, it drops them instead, so that no sample is counted twice. limit may be nil.
func (r *replacer) replaceKnownBad(ctx context.Context, step Step, limit *grouplimit.Limit) (_ Step, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.bad) == 0 || !slices.ContainsFunc(step.Samples, r.isBad) {
		return step, nil
	}
	if evaluating := skipping.EachOnce(ctx); evaluating {
		return r.dropBad(step)
	}
	step.Samples = slices.Clone(step.Samples)
	// A step's Groups are its packed rows or bucketed batches. The caller may have limited the length of each one.
	if limit != nil && step.Groups != nil {
		return r.replaceWithinLimit(step, limit)
	}
	for i, sample := range step.Samples {
		if e := r.bad[sample]; e != nil {
			if step.Samples[i], err = r.findReplacement(e, step.Epoch); err != nil {
				return step, err
			}
		}
	}
	return step, nil
}

// replaceWithinLimit replaces the unreadable samples in step.Samples in place, without letting any packed sequence or
// length-bucketed batch exceed limit. It drops a sample if every replacement is too long, and returns an error if that
// would leave a sequence or batch empty.
func (r *replacer) replaceWithinLimit(step Step, limit *grouplimit.Limit) (Step, error) {
	candidatesFor := func(sample int) iter.Seq[int] { return r.candidates(step.Epoch, sample) }
	isGood := func(sample int) bool { return !r.isBad(sample) }
	// Groups holds the boundaries in Samples: [0 2 5] for groups of 2 and 3 samples.
	groupCount := len(step.Groups[1:]) // every boundary but the first ends a group
	for g := range groupCount {
		group := step.Samples[step.Groups[g]:step.Groups[g+1]]
		limit.Replace(group, r.isBad, candidatesFor) // leaves a bad sample in place if no candidate is short enough
		if len(group) > 0 && !slices.ContainsFunc(group, isGood) {
			return step, fmt.Errorf("cannot replace a bad sample because no readable sample is short enough "+
				"to fit in the batch: %w", r.bad[group[0]])
		}
	}
	return r.dropBad(step)
}

// dropBad returns a copy of step without the unreadable samples. If no sample remains, it adds one padding sample,
// because every rank needs a batch to take part in collective operations.
func (r *replacer) dropBad(step Step) (Step, error) {
	kept := Step{Epoch: step.Epoch, Index: step.Index}
	// goodBefore[i] is the number of good samples before index i. For [good bad good], it is [0 1 1 2].
	goodBefore := make([]int, len(step.Samples)+1)
	for i, sample := range step.Samples {
		if !r.isBad(sample) {
			kept.Samples = append(kept.Samples, sample)
		}
		goodBefore[i+1] = len(kept.Samples)
	}
	paddingStart := step.Rows() // the samples from this index on are padding
	kept.Padded = len(kept.Samples) - goodBefore[paddingStart]
	// Move the boundaries of the groups. If a group has become empty, its two boundaries are equal.
	for _, boundary := range step.Groups {
		kept.Groups = append(kept.Groups, goodBefore[boundary])
	}
	kept.Groups = slices.Compact(kept.Groups) // removes the empty groups
	if len(kept.Samples) > 0 {
		return kept, nil
	}
	// Every sample was bad.
	other, err := r.findReplacement(r.bad[step.Samples[0]], step.Epoch)
	kept.Samples = []int{other}
	kept.Padded = 1
	if kept.Groups != nil {
		kept.Groups = []int{0, 1}
	}
	return kept, err
}

// findReplacement returns the index of the sample to load in place of the unreadable sample e.Sample in the given
// epoch. It returns an error if no candidate remains.
func (r *replacer) findReplacement(e *SampleError, epoch int) (int, error) {
	for other := range r.candidates(epoch, e.Sample) {
		return other, nil
	}
	return 0, fmt.Errorf("cannot replace a bad sample because no readable samples remain: %w", e)
}

// candidates yields the possible replacements for sample in order of preference, skipping the sample itself and any
// sample that is known to be unreadable.
func (r *replacer) candidates(epoch, sample int) iter.Seq[int] {
	return func(yield func(int) bool) {
		for other := range r.allCandidates(epoch, sample) {
			if other != sample && !r.isBad(other) && !yield(other) {
				return
			}
		}
	}
}

func (r *replacer) isBad(sample int) bool { return r.bad[sample] != nil }
