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

// ReplaceBad is [ReplaceBadFrom] for an order that may read all samples from 0 to n-1. In place of
// a bad sample comes the next good one of these.
//
// It doesn't know the order. If that holds out samples, as sampler.Subset, sampler.Exclude and a
// weight of 0 do, it brings them in: use ReplaceBadFrom then.
func ReplaceBad[T any](read func(context.Context, Step) (T, error), n int, report func(*SampleError) error) func(context.Context, Step) (T, error) {
	others := func(_, sample int) iter.Seq[int] { return skipping.Below(n).After(sample) }
	return replaceBad(read, n, others, report)
}

// ReplaceBadFrom returns a function that reads steps with read, and replaces samples that
// can't be read, such as damaged images. In place of a bad sample comes the first good one that
// others yields, so steps and epochs keep their length, and a resumed run reads the same. For the
// steps of a sampler.Distributed d, others is d.Allowed().After.
//
// read must return a *[SampleError] that names the sample. report is called once for each
// bad one, by one goroutine at a time. If it returns an error, so does the function: use it
// to limit how many are replaced.
//
// A cancellation, a timeout, and a failure of the machine or the network, such as too many open
// files, say nothing about a sample, so their errors are returned. So is an error that names a
// sample outside the step.
//
// It doesn't know the lengths of samples, so for sampler.Bucketed and sampler.Packed, let others yield none
// that is longer than the bad one. A pipeline with Options.SkipBad keeps such limits by itself.
//
// When trainer/loop evaluates a model, bad samples are left out, so that no other counts twice.
func ReplaceBadFrom[T any](read func(context.Context, Step) (T, error), others func(epoch, sample int) iter.Seq[int], report func(*SampleError) error) func(context.Context, Step) (T, error) {
	return replaceBad(read, skipping.None, others, report)
}

// replaceBad is ReplaceBadFrom for samples below n.
func replaceBad[T any](read func(context.Context, Step) (T, error), n int, others func(epoch, sample int) iter.Seq[int], report func(*SampleError) error) func(context.Context, Step) (T, error) {
	r := &replacer{others: others, report: report}
	return func(ctx context.Context, asked Step) (t T, err error) {
		for {
			step, err := r.good(ctx, asked)
			if err != nil {
				return t, err
			}
			t, err := read(ctx, step)
			e, ok := errors.AsType[*SampleError](err)
			if !ok || e.Sample < 0 || e.Sample >= n || cancelled(ctx, err) || fault.IsPassing(err) {
				return t, err
			}
			if !slices.Contains(step.Samples, e.Sample) {
				return t, fmt.Errorf("batch: SampleError.Sample must be one of Step.Samples, not a row index within the batch: %w", err)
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

// add notes a bad sample.
func (r *replacer) add(e *SampleError, epoch int) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.bad[e.Sample] != nil { // another goroutine has found it
		return nil
	}
	if _, err := r.replacement(e, epoch); err != nil {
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

// good returns the step without the samples that are known to be bad. Others replace them, except
// in an evaluation.
func (r *replacer) good(ctx context.Context, step Step) (_ Step, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.bad == nil || !slices.ContainsFunc(step.Samples, r.isBad) {
		return step, nil
	}
	if skipping.EachOnce(ctx) {
		return r.withoutBad(step)
	}
	step.Samples = slices.Clone(step.Samples)
	if limit := grouplimit.Of(ctx); limit != nil && step.Groups != nil {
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

// withinLimit replaces the bad samples of each group by others that fit into it, in place. It leaves out
// a bad sample if no replacement fits.
func (r *replacer) withinLimit(step Step, limit *grouplimit.Limit) (Step, error) {
	candidates := func(sample int) iter.Seq[int] { return r.candidates(step.Epoch, sample) }
	isGood := func(sample int) bool { return !r.isBad(sample) }
	for g, end := range step.Groups[1:] {
		group := step.Samples[step.Groups[g]:end]
		limit.Replace(group, r.isBad, candidates)
		if len(group) > 0 && !slices.ContainsFunc(group, isGood) {
			return step, fmt.Errorf("cannot replace a bad sample because no readable sample is within the batch's length limit: %w", r.bad[group[0]])
		}
	}
	return r.withoutBad(step)
}

func (r *replacer) isBad(sample int) bool { return r.bad[sample] != nil }

// withoutBad removes the bad samples from a step. If none is left, the step gets one sample of
// padding, since the ranks may communicate at each step.
func (r *replacer) withoutBad(step Step) (Step, error) {
	kept := Step{Epoch: step.Epoch, Index: step.Index}
	before := make([]int, len(step.Samples)+1) // how many samples are kept before each
	for i, sample := range step.Samples {
		if !r.isBad(sample) {
			kept.Samples = append(kept.Samples, sample)
		}
		before[i+1] = len(kept.Samples)
	}
	kept.Padded = len(kept.Samples) - before[step.Rows()]
	for _, first := range step.Groups {
		kept.Groups = append(kept.Groups, before[first])
	}
	kept.Groups = slices.Compact(kept.Groups)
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
