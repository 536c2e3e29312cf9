package pipeline

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/rows/grouplimit"
	"github.com/shardfeed/shardfeed/internal/rows/skipping"
	"github.com/shardfeed/shardfeed/pipeline/internal/view"
)

// skipper reads steps, and replaces the samples that cannot be read, as far as Options.SkipBad allows. It is safe
// for concurrent use. There are two kinds of unreadable samples:
//
//   - A sample is "lost" if its whole shard is missing or corrupt (shards.LostError). Once that is known, it is
//     replaced before its step is read.
//   - A sample is "bad" if it fails individually (batch.SampleError), as a corrupt image does. Its step is then read
//     again with a different sample in its place: see [Pipeline.Replacements]. Package partial makes that cheap.
//
// In two cases, unreadable samples are dropped instead: if Config.DropBad is set, and during evaluation, which must
// not see a sample twice.
type skipper struct {
	*openData               // provides the configuration (cfg), the dataset (set) and its reader
	batches   *batchReader  // reads a step without skipping anything
	failures  *failureLog   // the unreadable samples found so far
	replacer  view.Replacer // chooses the replacements for lost samples
	allowed   allowedRows   // finds the rows that may serve as replacements, which excludes held-out rows

	badRunWarning sync.Once
}

// longBadRun is the number of consecutive bad samples that causes a warning. Python's Loader uses the same number.
const longBadRun = 10

// newSkipper returns a skipper that reads from batches, and knows of no unreadable samples yet.
func newSkipper(batches *batchReader) *skipper {
	s := &skipper{openData: batches.openData, batches: batches}
	s.failures = newFailureLog(s.openData, s.prefetchReplacements)
	s.allowed = allowedRows{openData: s.openData, plan: batches.plan}
	s.replacer.Seed = s.cfg.Seed
	// These orders read from all shards at once anyway, so replacements may come from any shard.
	s.replacer.Everywhere = s.cfg.Sampler == nil && slices.Contains([]string{"shuffled", "torch"}, s.cfg.orderName())
	if s.cfg.World > 1 {
		// Packing and bucketing may have found bad rows in a user's Data. Warn that ranks may disagree on those rows.
		s.set.WarnOfUnmeasured()
	}
	return s
}

// read returns the batch of a step. It also returns the step as it was read: with any buckets (see Dataset.Bucket)
// expanded into their rows, and with lost samples replaced.
//
// The replacements must not depend on the rank or on the order in which failures are found. So read starts over
// whenever any goroutine has found a lost shard in the meantime.
func (s *skipper) read(ctx context.Context, step batch.Step) (*batch.Batch, batch.Step, error) {
	step, err := s.batches.resolve(ctx, step) // expand buckets first, so that single rows can be replaced
	if err != nil {
		return nil, step, err
	}
	for {
		losses := s.failures.losses() // a snapshot of the lost shards; the pointer changes when one is added
		replaced, err := s.replaceLost(ctx, step, losses)
		if err != nil {
			return nil, step, err
		}
		b, err := s.readGood(ctx, replaced, losses)
		if lost := s.reader.Loss(err); lost != nil {
			if cannotSkip := s.failures.addLoss(lost); cannotSkip != nil {
				// cannotSkip is added as text only, so that errors.Is reports a missing file, not a wrong option.
				return nil, step, fmt.Errorf("%w: %v", err, cannotSkip)
			}
		}
		if noNewLoss := s.failures.losses() == losses; noNewLoss {
			return b, replaced, err
		}
		// Discard the batch and retry: samples of the newly lost shard may have been replaced as if they were bad.
		if err == nil {
			b.Release()
		}
	}
}

// isEvaluation reports whether ctx belongs to an evaluation, which drops unreadable samples.
func isEvaluation(ctx context.Context) bool { return skipping.EachOnce(ctx) }

// replaceLost replaces the lost samples of a step, unless they are to be dropped.
func (s *skipper) replaceLost(ctx context.Context, step batch.Step, losses *view.Losses) (batch.Step, error) {
	if s.cfg.DropBad || isEvaluation(ctx) {
		return step, nil
	}
	return s.replacer.Replace(step, losses, func() (*view.Allowed, error) { return s.allowed.forStep(ctx, step) })
}

// readGood reads a step, and replaces or drops its bad samples.
func (s *skipper) readGood(ctx context.Context, step batch.Step, losses *view.Losses) (*batch.Batch, error) {
	switch {
	case s.cfg.SkipBad == 0 && !slices.ContainsFunc(step.Samples, losses.Has): // there is nothing to skip
		return s.batches.read(ctx, step)
	case s.cfg.DropBad && !isEvaluation(ctx):
		return s.readDropping(ctx, step, losses)
	}
	return s.readWithReplacements(ctx, step, losses)
}

// readWithReplacements reads a step repeatedly, with replacements for its bad samples, until all samples are good.
// During evaluation, it drops bad samples, and uses a replacement only to pad a batch that would be empty.
func (s *skipper) readWithReplacements(ctx context.Context, step batch.Step, losses *view.Losses) (*batch.Batch, error) {
	var eligible *view.Allowed // the rows that may serve as replacements; nil until a bad sample is found

	// A replacement may be longer than the bad row, and so make its bucket too large. The retry loop shrinks such a
	// bucket if it finds the size limit in its context.
	retryCtx := ctx
	if s.bucketsMayShrink() {
		retryCtx = grouplimit.With(ctx, func() *grouplimit.Limit { return eligible.Limit })
	}

	// Each attempt uses ctx instead of retryCtx, to keep the limit from user code that does its own replacing.
	attempt := func(_ context.Context, step batch.Step) (*batch.Batch, error) {
		b, readErr := s.tryRead(ctx, step, losses)
		if _, foundBad := errors.AsType[*batch.SampleError](readErr); foundBad { // the retry loop now needs eligible
			var err error
			if eligible, err = s.allowed.forStep(ctx, step); err != nil {
				return nil, notBadSample{err}
			}
		}
		return b, readErr
	}
	replacements := func(_, sample int) iter.Seq[int] { return s.replacementsOf(ctx, sample, eligible, losses) }

	// After each bad sample, the retry loop calls addBad, picks a replacement, and makes another attempt.
	retryLoop := batch.ReplaceBadFrom(attempt, replacements, s.failures.addBad)
	b, err := retryLoop(retryCtx, step)
	return b, unwrapNotBadSample(err)
}

// bucketsMayShrink reports whether a bucket may lose rows to stay within its size limit, which it normally may. The
// exception is Options.Whole, with which Python's workers request arbitrary rows and need exactly one result for each.
func (s *skipper) bucketsMayShrink() bool { return !s.cfg.Whole }

// replacementsOf yields the eligible rows that are not known to be unreadable, in the order in which to try them.
// It warns if sample begins a long run of bad samples, because they all get the same replacement.
func (s *skipper) replacementsOf(ctx context.Context, sample int, eligible *view.Allowed, losses *view.Losses) iter.Seq[int] {
	candidates := eligible.After(sample)
	if !s.bucketsMayShrink() {
		candidates = s.allowed.fittingFirst(eligible, sample)
	}
	return func(yield func(int) bool) {
		runLength := 1                  // sample and the bad candidates that directly follow it
		countsRun := !isEvaluation(ctx) // an evaluation repeats no sample
		for other := range candidates {
			switch {
			case losses.Has(other): // a lost sample gets its replacement from s.replacer
			case s.failures.knownError(other) == nil:
				countsRun = false
				if !yield(other) {
					return
				}
			case countsRun:
				if runLength++; runLength == longBadRun {
					s.badRunWarning.Do(func() { s.warnOfBadRun(sample) })
				}
			}
		}
	}
}

// warnOfBadRun warns that one row replaces the run of bad samples that contains sample.
func (s *skipper) warnOfBadRun(sample int) {
	name, advice := fmt.Sprintf("row %d", sample), "exclude them with Dataset.Select (select() in Python)"
	if origin := s.reader.Origin(sample); origin != "" {
		name, advice = origin, "exclude them in the stream's transform"
	}
	s.cfg.Warn(fmt.Sprintf("one row replaces %d or more consecutive bad rows, including %s, "+
		"so training sees that replacement many times; repair the bad rows, or %s", longBadRun, name, advice))
}

// tryRead reads a step once. It returns a *batch.SampleError only for a sample that should be replaced or dropped.
func (s *skipper) tryRead(ctx context.Context, step batch.Step, losses *view.Losses) (*batch.Batch, error) {
	b, err := s.readUnlessKnownBad(ctx, step, losses)
	bad, ok := errors.AsType[*batch.SampleError](err)
	if !ok {
		return b, err
	}
	// These errors are not the fault of one sample, so they must not lead to a replacement.
	isNewLoss := s.reader.Loss(err) != nil      // skipper.read records the loss, and restarts the step
	outOfRange := bad.Sample >= s.reader.Rows() // the step asks for a row that does not exist
	isTransient := fault.IsTransient(err)       // such as a network timeout
	if isNewLoss || outOfRange || isTransient {
		return nil, notBadSample{err}
	}
	return nil, err
}

// readUnlessKnownBad is batchReader.read, but fails at once for a sample that is known to be bad or lost.
func (s *skipper) readUnlessKnownBad(ctx context.Context, step batch.Step, losses *view.Losses) (*batch.Batch, error) {
	if k := slices.IndexFunc(step.Samples, losses.Has); k >= 0 {
		return nil, &batch.SampleError{Sample: step.Samples[k], Err: errLostSample}
	}
	if err := s.failures.knownError(step.Samples...); err != nil {
		return nil, err
	}
	return s.batches.read(ctx, step)
}

// notBadSample hides a batch.SampleError within an error, so that batch.ReplaceBadFrom returns the error
// instead of replacing the sample.
type notBadSample struct{ err error }

func (h notBadSample) Error() string { return h.err.Error() }

// unwrapNotBadSample returns the error that a notBadSample hides. It returns other errors unchanged.
func unwrapNotBadSample(err error) error {
	if h, ok := err.(notBadSample); ok {
		return h.err
	}
	return err
}

// prefetchReplacements tells the shard cache to expect the replacements of lost samples. Otherwise it would consider
// their shards unused, and evict them first.
func (s *skipper) prefetchReplacements() {
	p := s.batches.plan.Load()
	if p.steps <= 0 || s.isCustomData { // nothing is read from the cache
		return
	}
	plannedSteps := p.lookAhead()
	replacedSteps := func(epoch, skip int) iter.Seq[batch.Step] {
		return func(yield func(batch.Step) bool) {
			for step := range plannedSteps(epoch, skip) {
				// skipper.read reports any error when it reaches this step.
				step, _ = s.replaceLost(context.Background(), step, s.failures.losses())
				if !yield(step) {
					return
				}
			}
		}
	}
	_ = s.reader.Follow(replacedSteps) // on failure, the cache keeps using the previous steps
}
