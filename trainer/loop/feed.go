package loop

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync/atomic"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/handle"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/pinned"
)

// newBatchSource returns a source that loads the batches of data with fetch, according to plan. It copies them to
// Run.Device if that is set.
//
// It does not use Pipeline.Epochs, which would bypass the Read method of a user-defined type that embeds the
// pipeline.
func (t *training) newBatchSource(plan loader.Plan, data Data, fetch loader.Fetch[*batch.Batch]) pinned.Source {
	batches := loader.New(plan, fetch, loaderConfig(data))
	source := pinned.Source(batches.Epochs)
	if t.Device != nil {
		feeder := pinned.NewFeeder(source, t.Device, pinned.FeederConfig{})
		t.closers = append(t.closers, feeder.Close)
		source = feeder.Epochs
	}
	if p, ok := handle.EngineOf(data); ok {
		source = withStats(source, batches.Stats, p.AddStats)
	}
	return source
}

// loaderConfig returns the worker and prefetch settings of data if it is a pipeline, and the defaults otherwise.
func loaderConfig(data Data) loader.Config {
	p, ok := data.(pipeline)
	if !ok {
		return loader.Config{}
	}
	fixed := p.Prefetch()
	if paced, ok := handle.EngineOf(data); ok {
		cfg := paced.LoaderConfig()
		// A type that embeds the pipeline may override Prefetch, in which case its settings take precedence.
		if cfg.Workers == fixed.Workers && cmp.Or(cfg.Prefetch, cfg.MinPrefetch) == fixed.Prefetch {
			return cfg
		}
	}
	return fixed
}

// newFetchFunc returns a function that reads one step from data, and labels the batch with the step's epoch and
// index. If adjustStep is not nil, it is applied to the step first.
func (t *training) newFetchFunc(data Data, adjustStep func(batch.Step) batch.Step) loader.Fetch[*batch.Batch] {
	var warned atomic.Bool
	return func(ctx context.Context, step batch.Step) (*batch.Batch, error) {
		if adjustStep != nil {
			step = adjustStep(step)
		}
		requested := step
		if step.Padded > 0 {
			requested.Samples = slices.Clone(step.Samples) // Read may filter them in place
		}
		b, err := data.Read(ctx, step)
		if err != nil {
			return nil, err
		}
		if b == nil {
			return nil, errors.New("loop: Data.Read returned a nil batch without an error; it must return either a batch or an error")
		}
		b, err = b.Move(nil) // copies the batch if Read reuses it for several steps
		if err != nil {
			return nil, fmt.Errorf("loop: cannot use the batch returned by Data.Read: %w", err)
		}
		switch {
		case b.Place(requested):
		case !b.Traits.Unnumbered:
			b.Release()
			return nil, errors.New("loop: Data.Read moved padding rows away from the end of the batch, so they would count as real samples; " +
				"keep the padding rows (see Step.Padded) at the end, or drop them")
		case !warned.Swap(true): // Read may have dropped the padding
			t.Log.Warn("Data.Read changed the number of rows without providing their sample indices, " +
				"so padding may count as real samples; set Batch.Samples to the sample index of each row")
		}
		return b, nil
	}
}

// withStats wraps source so that it reports statistics to add for each batch. Wait and Work are measured as the
// training loop sees them, so they include copies to the device. Worker statistics are derived from loaderStats,
// which returns cumulative totals.
func withStats(source pinned.Source, loaderStats func() loader.Stats, add func(loader.Stats)) pinned.Source {
	var prev loader.Stats
	addWithWorkers := func(s loader.Stats) {
		now := loaderStats()
		s.Fetch = now.Fetch - prev.Fetch
		s.Idle = now.Idle - prev.Idle
		s.Ready = now.Ready*float64(now.Steps) - prev.Ready*float64(prev.Steps)
		prev = now
		add(s)
	}
	return func(ctx context.Context, first, skip, end int) iter.Seq2[*batch.Batch, error] {
		return func(yield func(*batch.Batch, error) bool) {
			defer addWithWorkers(loader.Stats{}) // account for batches that were fetched but never consumed
			waitStart := time.Now()
			for b, err := range source(ctx, first, skip, end) {
				if err != nil {
					yield(nil, err)
					return
				}
				workStart := time.Now()
				addWithWorkers(loader.Stats{Steps: 1, Samples: b.Rows(), Bytes: int64(b.Bytes()), Wait: workStart.Sub(waitStart)})
				more := yield(b, nil)
				waitStart = time.Now()
				add(loader.Stats{Work: waitStart.Sub(workStart)})
				if !more {
					return
				}
			}
		}
	}
}
