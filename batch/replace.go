package batch

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/rows/grouplimit"
	"github.com/shardfeed/shardfeed/internal/rows/skipping"
)

// ReplaceBad wraps read so that each bad (unreadable) sample is replaced by the next readable one
// among the samples 0 to n-1. See [ReplaceBadFrom] for details.
//
// ReplaceBad may pick any of these samples. If the sampling order holds some out, as sampler.Subset,
// sampler.Exclude and a weight of 0 do, use ReplaceBadFrom instead.
func ReplaceBad[T any](read func(context.Context, Step) (T, error), n int, report func(*SampleError) error) func(context.Context, Step) (T, error) {
	// others yields sample+1 to n-1, and then wraps around to 0.
	others := func(_, sample int) iter.Seq[int] { return skipping.Below(n).After(sample) }
	return replaceBad(read, n, others, report)
}

// ReplaceBadFrom wraps read so that bad samples, such as corrupt images, are replaced instead of
// causing an error. The replacement is the first readable sample that others yields, so steps and epochs
// keep their length, and a resumed run reads the same data. For a sampler.Distributed d, pass
// d.Allowed().After as others.
//
// read must identify a bad sample by returning a *[SampleError]. report is called once for each
// bad sample, never concurrently. If report returns an error, the read fails with that error; use this
// to limit the number of replacements.
//
// Cancellations, timeouts, and machine or network failures such as too many open files do not mean that
// a sample is bad, so these errors are returned. So is a SampleError for a sample outside the step.
//
// ReplaceBadFrom does not know sample lengths. With sampler.Bucketed and sampler.Packed, others should
// only yield samples that are no longer than the bad one. A pipeline with Options.SkipBad respects the
// length limit automatically.
//
// When trainer/loop evaluates a model, bad samples are dropped instead, so that no sample counts twice.
func ReplaceBadFrom[T any](read func(context.Context, Step) (T, error), others func(epoch, sample int) iter.Seq[int], report func(*SampleError) error) func(context.Context, Step) (T, error) {
	const noLimit = skipping.None // larger than any sample index
	return replaceBad(read, noLimit, others, report)
}

// replaceBad is ReplaceBadFrom for samples below n.
func replaceBad[T any](read func(context.Context, Step) (T, error), n int, others func(epoch, sample int) iter.Seq[int], report func(*SampleError) error) func(context.Context, Step) (T, error) {
	r := &replacer{others: others, report: report}
	return func(ctx context.Context, asked Step) (T, error) {
		// Each failed attempt identifies one more bad sample. Retry until the step has none.
		for {
			step, err := r.resolve(ctx, asked)
			if err != nil {
				var zero T
				return zero, err
			}
			t, err := read(ctx, step)
			e, ok := errors.AsType[*SampleError](err)
			namesSample := ok && e.Sample >= 0 && e.Sample < n
			if !namesSample {
				return t, err // success, or an unrelated error
			}
			if cancelled(ctx, err) || fault.IsPassing(err) { // transient: the sample is not at fault
				return t, err
			}
			if !slices.Contains(step.Samples, e.Sample) {
				return t, fmt.Errorf("batch: the read function returned a SampleError for sample %d, which is not in the "+
					"batch (Sample must be one of Step.Samples, not a row index): %w", e.Sample, err)
			}
			if err := r.add(e, step.Epoch); err != nil {
				return t, err
			}
		}
	}
}

// replacer remembers bad samples, and finds their replacements.
type replacer struct {
	others func(epoch, sample int) iter.Seq[int]
	report func(*SampleError) error

	mu  sync.Mutex
	bad map[int]*SampleError
}

// add records and reports a bad sample. It fails if the sample has no replacement.
func (r *replacer) add(e *SampleError, epoch int) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.bad[e.Sample] != nil { // another goroutine has found it
		return nil
	}
	if _, err := r.replacement(e, epoch); err != nil { // only checks that one exists; resolve applies it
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

// candidates yields the samples that may replace a bad one, and aren't known to be bad too.
func (r *replacer) candidates(epoch, sample int) iter.Seq[int] {
	return func(yield func(int) bool) {
		for other := range r.others(epoch, sample) {
			if other != sample && !r.isBad(other) && !yield(other) {
				return
			}
		}
	}
}

// replacement returns the first of the candidates.
func (r *replacer) replacement(e *SampleError, epoch int) (int, error) {
	for other := range r.candidates(epoch, e.Sample) {
		return other, nil
	}
	return 0, fmt.Errorf("cannot replace a bad sample because no readable samples remain: %w", e)
}

// resolve returns the step with its known bad samples replaced or, during evaluation, dropped.
func (r *replacer) resolve(ctx context.Context, step Step) (_ Step, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.bad == nil || !slices.ContainsFunc(step.Samples, r.isBad) {
		return step, nil
	}
	if evaluating := skipping.EachOnce(ctx); evaluating {
		return r.withoutBad(step)
	}
	step.Samples = slices.Clone(step.Samples)
	limit := grouplimit.Of(ctx) // the length limit of packed rows or bucketed batches, if the caller set one
	if limit != nil && step.Groups != nil {
		return r.withinLimit(step, limit)
	}
	for i, sample := range step.Samples {
		if e := r.bad[sample]; e != nil {
			if step.Samples[i], err = r.replacement(e, step.Epoch); err != nil {
				return step, err
			}
		}
	}
	return step, nil
}

// withinLimit replaces bad samples in place, keeping each group (a packed row or a bucketed batch)
// within its length limit. It drops a bad sample if every replacement is too long.
func (r *replacer) withinLimit(step Step, limit *grouplimit.Limit) (Step, error) {
	candidates := func(sample int) iter.Seq[int] { return r.candidates(step.Epoch, sample) }
	isGood := func(sample int) bool { return !r.isBad(sample) }
	for g := range step.Groups[1:] {
		group := step.Samples[step.Groups[g]:step.Groups[g+1]]
		limit.Replace(group, r.isBad, candidates) // leaves a bad sample in place if no candidate is short enough
		if len(group) > 0 && !slices.ContainsFunc(group, isGood) {
			return step, fmt.Errorf("cannot replace a bad sample: found no readable sample that is short enough "+
				"to fit in the batch: %w", r.bad[group[0]])
		}
	}
	return r.withoutBad(step)
}

func (r *replacer) isBad(sample int) bool { return r.bad[sample] != nil }

// withoutBad removes the bad samples from a step. If none is left, the step gets one sample of
// padding, because every rank must take part in each step's communication.
func (r *replacer) withoutBad(step Step) (Step, error) {
	kept := Step{Epoch: step.Epoch, Index: step.Index}
	// newIndex translates a boundary in step.Samples to one in kept.Samples.
	// For the samples [good bad good], it is [0 1 1 2].
	newIndex := make([]int, len(step.Samples)+1)
	for i, sample := range step.Samples {
		if !r.isBad(sample) {
			kept.Samples = append(kept.Samples, sample)
		}
		newIndex[i+1] = len(kept.Samples)
	}
	paddingStart := step.Rows()
	kept.Padded = len(kept.Samples) - newIndex[paddingStart]
	for _, boundary := range step.Groups {
		kept.Groups = append(kept.Groups, newIndex[boundary])
	}
	kept.Groups = slices.Compact(kept.Groups) // removes the groups that became empty
	if len(kept.Samples) > 0 {
		return kept, nil
	}
	other, err := r.replacement(r.bad[step.Samples[0]], step.Epoch)
	kept.Samples = []int{other}
	kept.Padded = 1
	if kept.Groups != nil {
		kept.Groups = []int{0, 1}
	}
	return kept, err
}

// cancelled reports whether a read may have failed only because it was told to stop. Not every
// reader wraps the error of its context.
func cancelled(ctx context.Context, err error) bool {
	return ctx.Err() != nil || errors.Is(err, context.Canceled)
}
