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
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/pipeline/internal/view"
	"github.com/shardfeed/shardfeed/shards"
)

// skipper replaces the samples that can't be read, as far as Options.SkipBad allows: first those
// of lost files, and then single bad ones.
type skipper struct {
	pipeline *Pipeline
	replacer view.Replacer
	readGood loader.Fetch[*batch.Batch] // replaces single bad samples
	losses   atomic.Pointer[view.Losses]

	mu  sync.Mutex // is held while bad or losses changes
	bad int        // the number of single bad samples
	// origins has the bad rows of streams, which come again with another number in each pass.
	origins map[string]bool
}

func newSkipper(p *Pipeline) *skipper {
	s := &skipper{pipeline: p, readGood: p.read, origins: map[string]bool{}}
	s.replacer.Seed = p.cfg.Seed
	s.replacer.Everywhere = p.cfg.Sampler == nil && slices.Contains([]string{"shuffled", "torch"}, p.cfg.orderName())
	s.losses.Store(p.reader.NoLosses())
	if p.cfg.SkipBad > 0 {
		s.readGood = batch.ReplaceBad(s.readOrMark, p.Samples(), s.addBad)
	}
	return s
}

// LostRows returns how many rows of lost shards the pipeline has met, and replaces within Options.SkipBad.
func (p *Pipeline) LostRows() int { return p.skipper.losses.Load().Rows }

// read returns the batch of a resolved step, and the step with the replacements of its lost samples.
func (s *skipper) read(ctx context.Context, step batch.Step) (*batch.Batch, batch.Step, error) {
	for {
		known := s.losses.Load()
		replaced, err := s.replacer.Replace(step, known)
		if err != nil {
			return nil, step, err
		}
		b, err := s.readGood(ctx, replaced)
		if hidden, ok := err.(hiddenLoss); ok {
			err = hidden.err
		}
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

// hiddenLoss keeps batch.ReplaceBad from taking a lost file for a single bad sample.
type hiddenLoss struct{ err error }

func (h hiddenLoss) Error() string { return h.err.Error() }

var errCounted = errors.New("the sample is lost, and was counted with its file")

// readOrMark is Pipeline.read for batch.ReplaceBad, whose search for the next good sample may lead
// into a lost file.
func (s *skipper) readOrMark(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	if k := slices.IndexFunc(step.Samples, s.losses.Load().Has); k >= 0 {
		return nil, &batch.SampleError{Sample: step.Samples[k], Err: errCounted}
	}
	b, err := s.pipeline.read(ctx, step)
	if s.pipeline.reader.Loss(err) != nil {
		return nil, hiddenLoss{err}
	}
	return b, err
}

// addBad counts a single bad sample. It fails if there are too many.
func (s *skipper) addBad(bad *batch.SampleError) error {
	if errors.Is(bad, errCounted) {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	origin := s.pipeline.Origin(bad.Sample)
	if s.origins[origin] {
		return nil
	}
	cfg, lost := &s.pipeline.cfg, s.losses.Load()
	if limit := max(cfg.SkipBad, lost.SkipBad); s.bad+lost.Rows >= limit {
		return fmt.Errorf("more than %d samples can't be read: %w", limit, bad)
	}
	s.bad++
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
	s.losses.Store(after)
	p.cfg.Warn(fmt.Sprintf("skipping the %d rows of a lost shard, which other rows replace: %v", lost.End-lost.First, lost))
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
				step, _ = s.replacer.Replace(step, s.losses.Load()) // read returns the error
				if !yield(step) {
					return
				}
			}
		}
	}
}
