package engine

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine/view"
	"github.com/shardfeed/shardfeed/internal/rows/grouplimit"
	"github.com/shardfeed/shardfeed/internal/rows/skipping"
)

// skippingReader loads batches and replaces unreadable samples, up to the limit Options.SkipBad. It is safe
// for concurrent use. There are two kinds of unreadable samples:
//
//   - A sample is "lost" if its whole shard is missing or corrupt (shards.LostError). Once that is known, it is
//     replaced before its step is read.
//   - A sample is "bad" if it fails individually (batch.SampleError), as a corrupt image does. Its step is then read
//     again with a different sample in its place: see [Pipeline.Replacements]. Package partial makes that cheap.
//
// In two cases, unreadable samples are dropped instead: if Config.DropBad is set, and during evaluation, which must
// not see a sample twice.
type skippingReader struct {
	*openedDataset                   // provides the configuration (cfg), the dataset (set) and its reader
	batches        *batchReader      // reads a step without skipping anything
	failures       *failureLog       // the unreadable samples found so far
	replacer       view.Replacer     // chooses the replacements for lost samples
	finder         replacementFinder // finds the rows that may serve as replacements, which excludes held-out rows

	badRunWarning sync.Once
}

// badRunThreshold is the number of consecutive bad samples that causes a warning. Python's Loader uses the same number.
const badRunThreshold = 10

// newSkippingReader returns a reader that wraps base and replaces or drops unreadable samples.
func newSkippingReader(base *batchReader) *skippingReader {
	s := &skippingReader{openedDataset: base.openedDataset, batches: base}
	s.failures = newFailureLog(s.openedDataset, s.prefetchReplacements)
	s.finder = replacementFinder{openedDataset: s.openedDataset, plan: base.plan}
	s.replacer.Seed = s.cfg.Seed
	// These orders read from all shards at once anyway, so replacements may come from any shard.
	s.replacer.UseAllShards = s.cfg.Sampler == nil && slices.Contains([]string{"shuffled", "torch"}, s.cfg.orderName())
	if s.cfg.World > 1 {
		// Packing and bucketing may have found bad rows in a user's Data. Warn that ranks may disagree on those rows.
		s.set.WarnUnmeasuredRows()
	}
	return s
}

// read loads the batch for step, replacing or dropping unreadable samples. It also returns an updated step, in which
// length buckets are expanded into rows and samples from missing or corrupt shards are replaced.
//
// The replacements must not depend on the rank or on the order in which failures are found. So read starts over
// whenever any goroutine has found another such shard in the meantime.
//
// external, if not nil, is the sampler outside the pipeline that chose step. It limits the replacements.
func (s *skippingReader) read(ctx context.Context, step batch.Step, external *skipping.Sampler) (*batch.Batch, batch.Step, error) {
	step, err := s.batches.resolve(ctx, step) // expand buckets first, so that single rows can be replaced
	if err != nil {
		return nil, step, err
	}
	for {
		lostShards := s.failures.lostShards() // a snapshot; the pointer changes when one is added
		replaced, err := s.replaceLostSamples(ctx, step, lostShards, external)
		if err != nil {
			return nil, step, err
		}
		b, err := s.readSkippingBadSamples(ctx, replaced, lostShards, external)
		if lost := s.reader.AsLostFile(err); lost != nil {
			if cannotSkip := s.failures.addLostShard(lost); cannotSkip != nil {
				// cannotSkip is added as text only, so that errors.Is reports a missing file, not a wrong option.
				return nil, step, fmt.Errorf("%w: %v", err, cannotSkip)
			}
		}
		if noNewLoss := s.failures.lostShards() == lostShards; noNewLoss {
			return b, replaced, err
		}
		// Discard the batch and retry: samples of the newly lost shard may have been replaced as if they were bad.
		if err == nil {
			b.Release()
		}
	}
}

// isEvaluation reports whether ctx is marked for an evaluation pass, in which unreadable samples are dropped rather
// than replaced.
func isEvaluation(ctx context.Context) bool { return skipping.EachOnce(ctx) }

// replaceLostSamples returns step with a substitute for each sample that is stored in a missing or corrupt shard.
// During evaluation or with Config.DropBad, it returns step unchanged, because those samples are dropped later.
func (s *skippingReader) replaceLostSamples(
	ctx context.Context, step batch.Step, lostShards *view.LostFiles, external *skipping.Sampler,
) (batch.Step, error) {
	if s.cfg.DropBad || isEvaluation(ctx) {
		return step, nil
	}
	return s.replacer.Replace(step, lostShards, func() (*view.EligibleRows, error) { return s.finder.eligibleRows(ctx, step, external) })
}

// readSkippingBadSamples loads the batch for step, replacing or dropping unreadable samples as configured. lostShards
// lists the shards already known to be missing or corrupt.
func (s *skippingReader) readSkippingBadSamples(
	ctx context.Context, step batch.Step, lostShards *view.LostFiles, external *skipping.Sampler,
) (*batch.Batch, error) {
	switch {
	case !s.maySkip():
		return s.batches.read(ctx, step)
	case s.cfg.DropBad && !isEvaluation(ctx):
		return s.readDroppingBadSamples(ctx, step, lostShards)
	}
	return s.readWithReplacements(ctx, step, lostShards, external)
}

// readWithReplacements loads the batch for step. If a sample is unreadable, it substitutes another one and retries.
// During evaluation, it drops the sample instead, and uses a substitute only to pad an otherwise empty batch.
func (s *skippingReader) readWithReplacements(
	ctx context.Context, step batch.Step, lostShards *view.LostFiles, external *skipping.Sampler,
) (*batch.Batch, error) {
	var eligible *view.EligibleRows // the rows that may serve as replacements; nil until a bad sample is found

	failedAttempts := 0
	attempt := func(ctx context.Context, step batch.Step) (*batch.Batch, error) {
		b, readErr := s.tryRead(ctx, step, lostShards)
		if _, foundBad := errors.AsType[*batch.SampleError](readErr); foundBad { // the retry loop now needs eligible
			if failedAttempts++; s.isRepeatingBadRows(failedAttempts, len(step.Samples)) {
				return nil, unskippableError{fmt.Errorf("cannot replace a bad sample because no readable samples remain in the stream: %w", readErr)}
			}
			var err error
			if eligible, err = s.finder.eligibleRows(ctx, step, external); err != nil {
				return nil, unskippableError{err}
			}
			if s.canShrinkBuckets() { // a replacement may be longer than the bad row, and so make its bucket too large
				return nil, grouplimit.Failure{Err: readErr, Limit: eligible.Limit}
			}
		}
		return b, readErr
	}
	replacements := func(_, sample int) iter.Seq[int] { return s.replacementCandidates(ctx, sample, eligible, lostShards) }

	// After each bad sample, the retry loop calls addBadSample, picks a replacement, and makes another attempt.
	retryLoop := batch.ReplaceBadFrom(attempt, replacements, s.failures.addBadSample)
	b, err := retryLoop(ctx, step)
	return b, unwrapUnskippable(err)
}

// isRepeatingBadRows reports whether the failed attempts to read a step prove that a stream has only bad rows. A stream
// has no last candidate, and its bad rows count only in their first pass, so the search would otherwise never end. If
// each pass has a good row, the way from a sample to the next good one passes each bad row at most twice.
func (s *skippingReader) isRepeatingBadRows(failedAttempts, samples int) bool {
	return s.set.HasStreams() && failedAttempts > samples*(2*(s.failures.numBadRows()+s.failures.lostShards().Rows)+1)
}

// canShrinkBuckets reports whether rows may be dropped from a bucket (a batch of similar-length rows) that exceeds
// its size limit. This is not allowed when reading for Python's workers (Options.Whole), because they expect one
// result for each requested row.
func (s *skippingReader) canShrinkBuckets() bool { return !s.cfg.Whole }

// replacementCandidates yields the eligible rows that can replace an unreadable sample, in order of preference,
// skipping rows that are also known to be unreadable. It warns if many consecutive samples are unreadable, because
// they all get the same replacement.
func (s *skippingReader) replacementCandidates(ctx context.Context, sample int, eligible *view.EligibleRows, lostShards *view.LostFiles) iter.Seq[int] {
	candidates := eligible.After(sample)
	if !s.canShrinkBuckets() {
		candidates = s.finder.orderedCandidates(eligible, sample)
	}
	return func(yield func(int) bool) {
		runLength := 1                  // sample and the bad candidates that directly follow it
		countsRun := !isEvaluation(ctx) // an evaluation repeats no sample
		for other := range candidates {
			switch {
			case lostShards.Has(other): // a lost sample gets its replacement from s.replacer
			case s.failures.knownError(other) == nil:
				countsRun = false
				if !yield(other) {
					return
				}
			case countsRun:
				if runLength++; runLength == badRunThreshold {
					s.badRunWarning.Do(func() { s.warnConsecutiveBadSamples(sample) })
				}
			}
		}
	}
}

// warnConsecutiveBadSamples warns that many consecutive samples, including the given one, are unreadable and are all
// being replaced by the same row.
func (s *skippingReader) warnConsecutiveBadSamples(sample int) {
	name, advice := fmt.Sprintf("row %d", sample), "exclude them with Dataset.Select (select() in Python)"
	if origin := s.reader.Origin(sample); origin != "" {
		name, advice = origin, "exclude them in the stream's transform"
	}
	s.cfg.Warn(fmt.Sprintf("one row replaces %d or more consecutive bad rows, including %s, "+
		"so training sees that replacement many times; repair the bad rows, or %s", badRunThreshold, name, advice))
}

// tryRead makes a single attempt to load the batch for step. The error is a *batch.SampleError only if the caller
// should replace or drop that sample and retry.
func (s *skippingReader) tryRead(ctx context.Context, step batch.Step, lostShards *view.LostFiles) (*batch.Batch, error) {
	b, err := s.readUnlessKnownBad(ctx, step, lostShards)
	bad, ok := errors.AsType[*batch.SampleError](err)
	if !ok {
		return b, err
	}
	// These errors are not the fault of one sample, so they must not lead to a replacement.
	isNewLoss := s.reader.AsLostFile(err) != nil // skippingReader.read records the loss, and restarts the step
	outOfRange := bad.Sample >= s.reader.Rows()  // the step asks for a row that does not exist
	isTransient := fault.IsTransient(err)        // such as a network timeout
	if isNewLoss || outOfRange || isTransient {
		return nil, unskippableError{err}
	}
	return nil, err
}

// readUnlessKnownBad loads the batch for step. If one of the samples has failed before or is stored in one of
// lostShards, it returns a *batch.SampleError without reading anything.
func (s *skippingReader) readUnlessKnownBad(ctx context.Context, step batch.Step, lostShards *view.LostFiles) (*batch.Batch, error) {
	if k := slices.IndexFunc(step.Samples, lostShards.Has); k >= 0 {
		return nil, &batch.SampleError{Sample: step.Samples[k], Err: errLostSample}
	}
	if err := s.failures.knownError(step.Samples...); err != nil {
		return nil, err
	}
	return s.batches.read(ctx, step)
}

// unskippableError wraps an error that must not cause a sample to be skipped. It has no Unwrap method, so
// batch.ReplaceBadFrom cannot see a batch.SampleError inside it.
type unskippableError struct{ err error }

func (e unskippableError) Error() string { return e.err.Error() }

// unwrapUnskippable returns the underlying error if err is an unskippableError, and err itself otherwise.
func unwrapUnskippable(err error) error {
	if h, ok := err.(unskippableError); ok {
		return h.err
	}
	return err
}

// prefetchReplacements adds replacement rows, which stand in for the rows of missing or corrupt shards, to the
// prefetch schedule. Otherwise the cache would treat the shards that store them as unused, and evict those first.
func (s *skippingReader) prefetchReplacements() {
	p := s.batches.plan.Load()
	if p.steps <= 0 || s.isCustomData { // nothing is read from the cache
		return
	}
	plannedSteps := p.prefetchSchedule()
	replacedSteps := func(epoch, skip int) iter.Seq[batch.Step] {
		return func(yield func(batch.Step) bool) {
			for step := range plannedSteps(epoch, skip) {
				// skippingReader.read reports any error when it reaches this step.
				step, _ = s.replaceLostSamples(context.Background(), step, s.failures.lostShards(), nil)
				if !yield(step) {
					return
				}
			}
		}
	}
	_ = s.reader.Follow(replacedSteps) // on failure, the cache keeps using the previous steps
}
