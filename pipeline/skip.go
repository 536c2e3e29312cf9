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
	"github.com/shardfeed/shardfeed/internal/fault"
	"github.com/shardfeed/shardfeed/internal/skipping"
	"github.com/shardfeed/shardfeed/pipeline/internal/view"
	"github.com/shardfeed/shardfeed/shards"
)

// skipper replaces the samples that can't be read, as far as Options.SkipBad allows: first those
// of lost files, and then single bad ones.
type skipper struct {
	pipeline *Pipeline
	replacer view.Replacer
	allowed  allowedRows
	losses   atomic.Pointer[view.Losses]

	mu    sync.RWMutex  // guards the fields below, and is held while losses changes
	bad   int           // the number of single bad samples
	known map[int]error // why each of them is bad
	// origins has the bad rows of streams, which come again with another number in each pass.
	origins map[string]bool
}

func newSkipper(p *Pipeline) *skipper {
	s := &skipper{pipeline: p, known: map[int]error{}, origins: map[string]bool{}}
	s.allowed.pipeline = p
	s.replacer.Seed = p.cfg.Seed
	s.replacer.Everywhere = p.cfg.Sampler == nil && slices.Contains([]string{"shuffled", "torch"}, p.cfg.orderName())
	s.losses.Store(p.reader.NoLosses())
	return s
}

// LostRows returns how many rows of lost shards the pipeline has met, and replaces within Options.SkipBad.
func (p *Pipeline) LostRows() int { return p.skipper.losses.Load().Rows }

// read returns the batch of a resolved step, and the step with the replacements of its lost samples.
func (s *skipper) read(ctx context.Context, step batch.Step) (*batch.Batch, batch.Step, error) {
	for {
		known := s.losses.Load()
		replaced, err := s.replaceLost(ctx, step, known)
		if err != nil {
			return nil, step, err
		}
		b, err := s.readGood(ctx, replaced, known)
		if lost := s.pipeline.reader.Loss(err); lost != nil {
			if refusal := s.addLoss(lost); refusal != nil {
				return nil, step, fmt.Errorf("%w: %v", err, refusal)
			}
		}
		if s.losses.Load() == known {
			return b, replaced, err
		}
		if err == nil { // it may have replaced a sample of the new loss as a single bad one
			b.Release()
		}
	}
}

// replaceLost replaces the lost samples of a step. In an evaluation, readGood leaves them out instead.
func (s *skipper) replaceLost(ctx context.Context, step batch.Step, lost *view.Losses) (batch.Step, error) {
	if skipping.EachOnce(ctx) {
		return step, nil
	}
	return s.replacer.Replace(step, lost, func() (*view.Allowed, error) { return s.allowed.of(ctx, step) })
}

// readGood reads a step, and replaces its single bad samples.
func (s *skipper) readGood(ctx context.Context, step batch.Step, lost *view.Losses) (*batch.Batch, error) {
	if s.pipeline.cfg.SkipBad == 0 && !slices.ContainsFunc(step.Samples, lost.Has) {
		return s.pipeline.read(ctx, step)
	}
	var allowed *view.Allowed
	read := func(ctx context.Context, step batch.Step) (*batch.Batch, error) {
		b, err := s.readOrMark(ctx, step, lost)
		bad, ok := errors.AsType[*batch.SampleError](err)
		if !ok {
			return b, err
		}
		if s.pipeline.reader.Loss(err) != nil || bad.Sample >= s.pipeline.Samples() || fault.IsPassing(err) {
			return nil, notBadSample{err}
		}
		var failure error
		if allowed, failure = s.allowed.of(ctx, step); failure != nil {
			return nil, notBadSample{failure}
		}
		return nil, err
	}
	others := func(_, sample int) iter.Seq[int] {
		return filterSamples(allowed.After(sample), func(other int) bool { return !lost.Has(other) && s.whyBad(other) == nil })
	}
	b, err := batch.ReplaceBadFrom(read, others, s.addBad)(ctx, step)
	if h, ok := err.(notBadSample); ok {
		err = h.err
	}
	return b, err
}

// notBadSample wraps an error so that batch.ReplaceBadFrom doesn't treat it as a bad sample.
type notBadSample struct{ err error }

func (h notBadSample) Error() string { return h.err.Error() }

var errCounted = errors.New("the sample is lost, and was counted with its file")

// readOrMark is Pipeline.read, but fails at once for a sample that is known to be bad or lost.
func (s *skipper) readOrMark(ctx context.Context, step batch.Step, lost *view.Losses) (*batch.Batch, error) {
	if k := slices.IndexFunc(step.Samples, lost.Has); k >= 0 {
		return nil, &batch.SampleError{Sample: step.Samples[k], Err: errCounted}
	}
	if err := s.whyBad(step.Samples...); err != nil {
		return nil, err
	}
	return s.pipeline.read(ctx, step)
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
	origin := s.pipeline.Origin(bad.Sample)
	if s.origins[origin] {
		s.known[bad.Sample] = bad.Err
		return nil
	}
	cfg, lost := &s.pipeline.cfg, s.losses.Load()
	if limit := max(cfg.SkipBad, lost.SkipBad); s.bad+lost.Rows >= limit {
		return fmt.Errorf("more than %d samples can't be read: %w", limit, bad)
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

// addLoss counts the rows of a lost file. If they can't be replaced, it returns what the user can do.
func (s *skipper) addLoss(lost *shards.LostError) error {
	p := s.pipeline
	if p.Buckets() != "" {
		return errors.New(view.BucketsNeedAll)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	before := s.losses.Load()
	after := before.With(lost)
	if after == before { // another goroutine has found it
		return nil
	}
	if needed := s.bad + after.Rows; needed > max(p.cfg.SkipBad, after.SkipBad) {
		const option = "Options.SkipBad" // the error keeps the kind of a missing file
		return fmt.Errorf("%d rows are lost: restore the file, or set %s to %d or more, so that other rows replace them", lost.End-lost.First, option, needed)
	}
	p.cfg.Warn(fmt.Sprintf("skipping the %d rows of a lost shard, which other rows replace: %v", lost.End-lost.First, lost))
	s.losses.Store(after) // after the warning, since other reads then replace these rows at once
	if p.Steps() > 0 && !p.own {
		// The cache would evict the replacements first, since the plan doesn't have them.
		_ = p.reader.Follow(s.replacing(p.plan().lookAhead())) // if it is too small, it goes on as before
	}
	return nil
}

// replacing returns the steps of a plan with the replacements of the lost samples.
func (s *skipper) replacing(steps func(epoch, skip int) iter.Seq[batch.Step]) func(epoch, skip int) iter.Seq[batch.Step] {
	return func(epoch, skip int) iter.Seq[batch.Step] {
		return func(yield func(batch.Step) bool) {
			for step := range steps(epoch, skip) {
				step, _ = s.replaceLost(context.Background(), step, s.losses.Load()) // read returns the error
				if !yield(step) {
					return
				}
			}
		}
	}
}
