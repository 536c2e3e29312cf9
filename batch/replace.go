package batch

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/rows/grouplimit"
	"github.com/shardfeed/shardfeed/internal/rows/partial"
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
// causing an error. Steps and epochs thus keep their length.
//
// The function others yields the candidates to replace a bad sample, and the first readable one is used, so a
// resumed run reads the same data. For a sampler.Distributed d, pass d.Allowed().After.
//
// read must identify a bad sample by returning a *[SampleError]. It should combine the errors of all bad samples
// with [errors.Join], or each of them costs another read. report is called once for each bad sample, never
// concurrently. If report returns an error, the read fails with that error; use this to limit the number of
// replacements.
//
// After a failure, read is called again with the repaired step. [Collate] and images.Decoder then reuse the
// samples that they have already loaded or decoded, if the failure was their own.
//
// Cancellations, timeouts, and machine or network failures such as too many open files do not mean that
// a sample is bad, so these errors are returned. A SampleError for a sample outside the step is returned too.
//
// ReplaceBadFrom does not know sample lengths. With sampler.Bucketed and sampler.Packed, others should
// only yield samples that are no longer than the bad one. A pipeline with Options.SkipBad respects the
// length limit automatically.
//
// When trainer/loop evaluates a model, bad samples are dropped instead, so that no sample counts twice.
func ReplaceBadFrom[T any](
	read func(context.Context, Step) (T, error),
	others func(epoch, sample int) iter.Seq[int],
	report func(*SampleError) error,
) func(context.Context, Step) (T, error) {
	const noLimit = skipping.None // larger than any sample index
	return replaceBad(read, noLimit, others, report)
}

// replaceBad wraps read so that it retries a failed batch with its unreadable samples replaced. candidates yields the
// possible replacements for a sample, and report is called once per unreadable sample. Only samples with an index below
// numSamples are replaced.
func replaceBad[T any](
	read func(context.Context, Step) (T, error),
	numSamples int,
	candidates func(epoch, sample int) iter.Seq[int],
	report func(*SampleError) error,
) func(context.Context, Step) (T, error) {
	r := &replacer{allCandidates: candidates, report: report}
	return func(ctx context.Context, original Step) (T, error) {
		var limit *grouplimit.Limit
		// Each failed attempt identifies at least one more bad sample. Retry until the step has none.
		for {
			step, err := r.replaceKnownBad(ctx, original, limit)
			if err != nil {
				var zero T
				return zero, err
			}
			result, err := read(ctx, step)
			if failure, ok := err.(grouplimit.Failure); ok {
				err, limit = failure.Err, failure.Limit
			}
			bad := asBadSample(ctx, err, numSamples)
			if bad == nil {
				return result, err // success, or an error that a replacement cannot fix
			}
			if !slices.Contains(step.Samples, bad.Sample) {
				return result, fmt.Errorf("batch: the read function reported an error for sample %d, which is not in the "+
					"batch: %w; SampleError.Sample must be one of Step.Samples", bad.Sample, err)
			}
			failures := partial.Split[SampleError](err)
			// A wrapper around read may have nested the original SampleError in its own.
			for nested := bad; nested != nil; nested, _ = errors.AsType[*SampleError](nested.Err) {
				attempt := partial.Take[SampleError](nested)
				if attempt.Keep != nil {
					discard := attempt.Keep()
					defer discard()
				}
				if hasSameNumbering := nested == bad && attempt.Describes(step.Samples); hasSameNumbering {
					failures = append(failures, attempt.Others...)
				}
			}
			for _, bad := range collectBadSamples(ctx, bad, failures, step, numSamples) {
				if err := r.markBad(bad, step.Epoch); err != nil {
					return result, err
				}
			}
		}
	}
}

// collectBadSamples returns firstErr, followed by the errors in failures that identify other unreadable samples of the
// batch. It stops at the first failure that is not specific to one of step.Samples, which is left for the next retry.
// numSamples is the size of the dataset.
func collectBadSamples(ctx context.Context, firstErr *SampleError, failures []error, step Step, numSamples int) []*SampleError {
	found := []*SampleError{firstErr}
	for _, err := range failures {
		bad := asBadSample(ctx, err, numSamples)
		if bad == nil || !slices.Contains(step.Samples, bad.Sample) {
			break
		}
		if bad.Sample == firstErr.Sample {
			found[0] = bad // first may wrap the joined errors of all samples
		} else {
			found = append(found, bad)
		}
	}
	return found
}

// asBadSample returns the *SampleError in err's chain if it identifies an unreadable sample with an index in [0,
// numSamples). It returns nil for all other errors, including cancellations and transient failures.
func asBadSample(ctx context.Context, err error, numSamples int) *SampleError {
	e, ok := errors.AsType[*SampleError](err)
	if !ok || e.Sample < 0 || e.Sample >= numSamples {
		return nil
	}
	if isTransient := isCancellation(ctx, err) || fault.IsTransient(err); isTransient {
		return nil
	}
	return e
}
