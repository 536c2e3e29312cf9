package pipeline

import (
	"context"
	"iter"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/once"
	"github.com/shardfeed/shardfeed/internal/rows/grouplimit"
	"github.com/shardfeed/shardfeed/internal/rows/skipping"
	"github.com/shardfeed/shardfeed/pipeline/internal/view"
)

// allowedRows finds the rows that may replace an unreadable row. Held-out rows are excluded, so that validation
// data cannot leak into training. The result is computed on first use and cached.
type allowedRows struct {
	*openData
	plan *currentPlan

	mu     sync.Mutex
	recent []allowedEpoch
	warned once.Keys
}

// allowedEpoch has the rows that a sampler allows in an epoch.
type allowedEpoch struct {
	external *skipping.Sampler // a sampler outside the pipeline, such as Python's, or nil
	epoch    int
	rows     *view.Allowed
}

// limitedOrder is a sampling order that forms groups of samples with a size limit, such as tokens per batch.
type limitedOrder interface{ Limit() *grouplimit.Limit }

// keptEpochs is the number of cached epochs. It covers the current epoch and those that are being prefetched.
const keptEpochs = 4

// of returns the allowed rows for a step.
func (a *allowedRows) of(ctx context.Context, step batch.Step) (_ *view.Allowed, err error) {
	key := allowedEpoch{external: skipping.SamplerOf(ctx)}
	var bits skipping.Bits
	if key.external != nil {
		if bits, err = key.external.Allowed(ctx, step.Index); err != nil {
			return nil, err
		}
	}
	// An empty Config.Sampler is only a placeholder for an external one.
	hasSampler := a.cfg.Sampler != nil && a.plan.Load().sampler.Order.Len() > 0
	if hasSampler {
		key.epoch = step.Epoch
	}
	if len(bits) == 0 {
		key.external = nil
	}

	a.mu.Lock()
	defer a.mu.Unlock()
	if i := slices.IndexFunc(a.recent, func(e allowedEpoch) bool { return e.external == key.external && e.epoch == key.epoch }); i >= 0 {
		return a.recent[i].rows, nil
	}
	var sampled *view.Allowed
	if key.external != nil {
		sampled = a.sampled(bits.Has, skipping.From(bits.From).After)
	} else if hasSampler {
		own := a.plan.Load().sampler.Allowed()
		has := func(sample int) bool { return own.Has(step.Epoch, sample) }
		sampled = a.sampled(has, func(sample int) iter.Seq[int] { return own.After(step.Epoch, sample) })
		if groups, ok := a.plan.Load().sampler.Order.(limitedOrder); ok {
			sampled.Limit = groups.Limit()
		}
	}
	if key.rows, err = a.reader.Allowed(ctx, sampled); err != nil {
		return nil, err
	}
	evicted := max(0, len(a.recent)+1-keptEpochs)
	a.recent = append(a.recent[evicted:], key)
	return key.rows, nil
}

// after yields the rows that may replace a bad row. It is for callers that cannot shrink a bucket, so it also
// yields rows that exceed the bucket's size limit, as a last resort.
func (a *allowedRows) after(allowed *view.Allowed, row int) iter.Seq[int] {
	if allowed.BucketRows == nil {
		return allowed.After(row)
	}
	return allowed.Limit.FittingFirst(allowed.After(row), row, allowed.BucketRows(row), func() {
		a.warned.Do("limit", func() {
			a.cfg.Warn("a bucket exceeds its size limit because no valid row is short enough to replace a bad row; " +
				"select only the valid rows before calling bucket")
		})
	})
}

// sampled describes the samples that the program's sampler allows. It leaves out numbers beyond the data.
func (a *allowedRows) sampled(has func(int) bool, after func(int) iter.Seq[int]) *view.Allowed {
	exists := func(sample int) bool { return sample < a.set.Len() }
	return &view.Allowed{Has: has, After: func(sample int) iter.Seq[int] { return filterSamples(after(sample), exists) }}
}

// filterSamples yields the samples that satisfy keep.
func filterSamples(samples iter.Seq[int], keep func(int) bool) iter.Seq[int] {
	return func(yield func(int) bool) {
		for sample := range samples {
			if keep(sample) && !yield(sample) {
				return
			}
		}
	}
}
