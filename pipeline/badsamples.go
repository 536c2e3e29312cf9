package pipeline

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/rows/grouplimit"
	"github.com/shardfeed/shardfeed/internal/rows/skipping"
	"github.com/shardfeed/shardfeed/pipeline/internal/view"
	"github.com/shardfeed/shardfeed/shards"
)

// skipper replaces the samples that can't be read, as far as Options.SkipBad allows. Several goroutines
// may use it at once.
//
// A sample is "lost" if its whole shard is missing or corrupt (shards.LostError). All rows of the shard count
// against SkipBad at once, and view.Replacer chooses replacements before the step is read.
//
// A sample is "bad" if it fails individually (batch.SampleError), as a corrupt image does. It counts once, and
// the step is read again with a different sample in its place: see [Pipeline.Replacements].
//
// With Config.DropBad, samples of both kinds are left out instead: see dropbad.go. They are also left out during
// evaluation, which must not see a sample twice. skipping.EachOnce recognizes the context of an evaluation.
//
// The choice of replacement must not depend on the rank or on the order in which failures are found. To ensure
// this, read restarts a step if any goroutine has discovered a lost shard in the meantime.
type skipper struct {
	*openData                             // provides the configuration (cfg), the dataset (set) and its reader
	batches   *batchReader                // reads a step without skipping anything
	replacer  view.Replacer               // chooses the replacements for lost samples
	allowed   allowedRows                 // finds the rows that may serve as replacements, which excludes held-out rows
	losses    atomic.Pointer[view.Losses] // the shards lost so far; each new loss stores a new, immutable set

	mu    sync.RWMutex  // guards the fields below, and is held while losses changes
	bad   int           // the number of distinct bad samples so far
	known map[int]error // the error of each bad sample, by sample number
	// origins records the file and row of each bad sample of a stream. A stream's row gets a different sample
	// number in each pass over the files, but must count only once.
	origins map[string]bool
	// lostShards has the cause of each loss, for batch.Batch.Dropped.
	lostShards []lostShard
}

// newSkipper returns a skipper that reads from batches, and knows of no unreadable samples yet.
func newSkipper(batches *batchReader) *skipper {
	s := &skipper{openData: batches.openData, batches: batches, known: map[int]error{}, origins: map[string]bool{}}
	s.allowed = allowedRows{openData: s.openData, plan: batches.plan}
	s.replacer.Seed = s.cfg.Seed
	// These orders read from all shards at once anyway, so replacements may come from any shard.
	s.replacer.Everywhere = s.cfg.Sampler == nil && slices.Contains([]string{"shuffled", "torch"}, s.cfg.orderName())
	s.losses.Store(s.reader.NoLosses())
	if s.cfg.World > 1 {
		s.set.WarnOfUnmeasured() // ranks may disagree on which rows of custom data are bad
	}
	return s
}

// read returns the batch of a step. It also returns the step as it was read, with lost samples replaced.
//
// With Dataset.Bucket, each sample of a step is a bucket: a group of rows with a size limit. read first expands
// the buckets into their rows, so the returned step lists rows.
func (s *skipper) read(ctx context.Context, step batch.Step) (*batch.Batch, batch.Step, error) {
	step, err := s.batches.resolve(ctx, step) // bad rows are replaced, not their buckets
	if err != nil {
		return nil, step, err
	}
	for {
		lossesBefore := s.losses.Load()
		replaced, err := s.replaceLost(ctx, step, lossesBefore)
		if err != nil {
			return nil, step, err
		}
		b, err := s.readGood(ctx, replaced, lossesBefore)
		// If the read has discovered a lost shard, record it. That changes s.losses, which causes a retry below.
		if lost := s.reader.Loss(err); lost != nil {
			if cannotSkip := s.addLoss(lost); cannotSkip != nil {
				return nil, step, fmt.Errorf("%w: %v", err, cannotSkip)
			}
		}
		if s.losses.Load() == lossesBefore {
			return b, replaced, err
		}
		// A shard was lost during the read. Retry, because its samples may have been replaced as if they were bad.
		if err == nil {
			b.Release()
		}
	}
}

// replaceLost replaces the lost samples of a step. It does nothing with Config.DropBad or during evaluation
// (skipping.EachOnce), because readGood drops those samples instead.
func (s *skipper) replaceLost(ctx context.Context, step batch.Step, losses *view.Losses) (batch.Step, error) {
	if s.cfg.DropBad || skipping.EachOnce(ctx) {
		return step, nil
	}
	return s.replacer.Replace(step, losses, func() (*view.Allowed, error) { return s.allowed.of(ctx, step) })
}

// readGood reads a step, and replaces or drops its bad samples.
func (s *skipper) readGood(ctx context.Context, step batch.Step, losses *view.Losses) (*batch.Batch, error) {
	if s.cfg.SkipBad == 0 && !slices.ContainsFunc(step.Samples, losses.Has) {
		return s.batches.read(ctx, step) // no sample is lost, and no bad sample may be skipped
	}
	if isEvaluation := skipping.EachOnce(ctx); s.cfg.DropBad && !isEvaluation {
		return s.readDropping(ctx, step, func(_ context.Context, step batch.Step) (*batch.Batch, error) {
			b, _, err := s.tryRead(ctx, step, losses)
			return b, err
		})
	}
	// By default, replace bad samples. Evaluation also takes this path, which then drops them instead.
	return s.readWithReplacements(ctx, step, losses)
}

// tryRead reads a step once. skippable reports whether err is a batch.SampleError whose sample should be replaced
// or dropped. Any other SampleError is wrapped in notBadSample, so that the sample is not skipped.
func (s *skipper) tryRead(ctx context.Context, step batch.Step, losses *view.Losses) (b *batch.Batch, skippable bool, err error) {
	b, err = s.readUnlessKnownBad(ctx, step, losses)
	bad, ok := errors.AsType[*batch.SampleError](err)
	if !ok {
		return b, false, err
	}
	isNewLoss := s.reader.Loss(err) != nil // skipper.read records the loss, and restarts the step
	outOfRange := bad.Sample >= s.reader.Rows()
	isTransient := fault.IsPassing(err)
	if isNewLoss || outOfRange || isTransient {
		return nil, false, notBadSample{err}
	}
	return nil, true, err
}

// readWithReplacements reads a step with batch.ReplaceBadFrom, which retries until all samples are good. It takes
// three callbacks: one reads a step, one lists the replacements for a sample, and one counts a bad sample. During
// evaluation, it drops bad samples, and uses a replacement only to pad a batch that would be empty.
func (s *skipper) readWithReplacements(ctx context.Context, step batch.Step, losses *view.Losses) (*batch.Batch, error) {
	// eligible has the rows that may serve as replacements. Most steps need none, so the read callback sets it only
	// on finding a bad sample. The other callbacks run after that.
	var eligible *view.Allowed
	read := func(_ context.Context, step batch.Step) (*batch.Batch, error) {
		b, skippable, readErr := s.tryRead(ctx, step, losses)
		if skippable {
			var err error
			if eligible, err = s.allowed.of(ctx, step); err != nil {
				return nil, notBadSample{err}
			}
		}
		return b, readErr
	}
	replacements := func(_, sample int) iter.Seq[int] {
		candidates := eligible.After(sample) // the sample's replacements, in the order in which to try them
		if s.cfg.Whole {
			// With Options.Whole, Python's workers request arbitrary rows and require exactly one result for each,
			// so a bucket cannot shrink. Try the rows that fit its size limit first, and others as a last resort.
			candidates = s.allowed.after(eligible, sample)
		}
		return filterSamples(candidates, func(other int) bool { return !losses.Has(other) && s.whyBad(other) == nil })
	}
	// Without Options.Whole, ReplaceBadFrom enforces the bucket size limit, which it finds in its context. The read
	// callback keeps using ctx, so that the limit does not reach user code, which may do its own replacing.
	ctxWithLimit := ctx
	if !s.cfg.Whole {
		ctxWithLimit = grouplimit.With(ctx, func() *grouplimit.Limit { return eligible.Limit })
	}
	readReplacing := batch.ReplaceBadFrom(read, replacements, s.addBad)
	b, err := readReplacing(ctxWithLimit, step)
	return b, unwrapNotBadSample(err)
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

// errCounted marks a sample of a lost shard, so that addBad does not count it a second time.
var errCounted = errors.New("cannot read the sample because its file is missing or corrupt")

// readUnlessKnownBad is batchReader.read, but fails at once for a sample that is known to be bad or lost.
func (s *skipper) readUnlessKnownBad(ctx context.Context, step batch.Step, losses *view.Losses) (*batch.Batch, error) {
	if k := slices.IndexFunc(step.Samples, losses.Has); k >= 0 {
		return nil, &batch.SampleError{Sample: step.Samples[k], Err: errCounted}
	}
	if err := s.whyBad(step.Samples...); err != nil {
		return nil, err
	}
	return s.batches.read(ctx, step)
}

// whyBad returns the error of the first sample that is known to be bad, or nil.
func (s *skipper) whyBad(samples ...int) error {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, sample := range samples {
		if why, ok := s.known[sample]; ok {
			return &batch.SampleError{Sample: sample, Err: why}
		}
	}
	return nil
}

// addBad counts a single bad sample. It fails if there are too many.
func (s *skipper) addBad(bad *batch.SampleError) error {
	if errors.Is(bad, errCounted) {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, ok := s.known[bad.Sample]; ok {
		return nil
	}
	origin := s.reader.Origin(bad.Sample) // "" unless the sample is from a stream
	if s.origins[origin] {                // the row was counted in an earlier pass
		s.known[bad.Sample] = bad.Err
		return nil
	}
	cfg, losses := &s.cfg, s.losses.Load()
	limit := max(cfg.SkipBad, losses.SkipBad) // the source of a lost shard may have a higher SkipBad of its own
	if s.bad+losses.Rows >= limit {
		return fmt.Errorf("too many bad samples (the limit is %d): %w", limit, bad)
	}
	s.bad++
	s.known[bad.Sample] = bad.Err
	if origin != "" {
		s.origins[origin] = true
	}
	if cfg.Skipped != nil {
		cfg.Skipped(bad)
	}
	return nil
}

// addLoss counts the rows of a lost file against SkipBad. If they cannot be skipped, it returns an error with
// advice for the user.
func (s *skipper) addLoss(lost *shards.LostError) error {
	if s.hasBuckets() {
		return errors.New(view.BucketsNeedAll)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	before := s.losses.Load()
	after := before.With(lost)
	if after == before { // another goroutine has found it
		return nil
	}
	outcome := "replace them with other rows"
	if s.cfg.DropBad {
		outcome = "drop them"
	}
	if needed := s.bad + after.Rows; needed > max(s.cfg.SkipBad, after.SkipBad) {
		// Don't use fault.Optionf here: callers must see a missing file, not a wrong option.
		const option = "Options.SkipBad"
		return fmt.Errorf("the file's %d rows cannot be read; restore the file, or set %s to %d or more to %s",
			lost.End-lost.First, option, needed, outcome)
	}
	if s.cfg.DropBad {
		s.cfg.Warn(fmt.Sprintf("dropping the %d rows of a missing or corrupt shard: %v", lost.End-lost.First, lost))
		samples := s.reader.NoLosses().With(lost) // those of this shard alone
		s.lostShards = append(s.lostShards, lostShard{samples: samples, cause: lost})
	} else {
		s.cfg.Warn(fmt.Sprintf("skipping the %d rows of a missing or corrupt shard and using other rows instead: %v",
			lost.End-lost.First, lost))
	}
	s.losses.Store(after) // must follow the warning, because other reads start replacing these rows immediately
	if p := s.batches.plan.Load(); p.steps > 0 && !s.isCustomData {
		// Tell the cache about the replacement rows. Otherwise it would consider them unused and evict them
		// first. An empty plan reads no rows, and custom data does not use the cache.
		_ = s.reader.Follow(s.replacing(p.lookAhead())) // on failure, the cache keeps using the previous steps
	}
	return nil
}

// replacing wraps a sequence of steps so that their lost samples are replaced.
func (s *skipper) replacing(steps func(epoch, skip int) iter.Seq[batch.Step]) func(epoch, skip int) iter.Seq[batch.Step] {
	return func(epoch, skip int) iter.Seq[batch.Step] {
		return func(yield func(batch.Step) bool) {
			for step := range steps(epoch, skip) {
				step, _ = s.replaceLost(context.Background(), step, s.losses.Load()) // read reports any error when it reaches this step
				if !yield(step) {
					return
				}
			}
		}
	}
}
