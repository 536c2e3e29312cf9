package pipeline

import (
	"context"
	"iter"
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
	recent []allowedEpoch // the cache, oldest first
	warned once.Keys
}

// allowedEpoch is a cache entry with the rows that a sampler allows in an epoch.
type allowedEpoch struct {
	key  allowedKey
	rows *view.Allowed
}

// allowedKey identifies a sampler and an epoch.
type allowedKey struct {
	external *skipping.Sampler // a sampler outside the pipeline, such as Python's, or nil
	epoch    int               // always 0 without Config.Sampler
}

// limitedOrder is a sampling order that forms groups of samples with a size limit, such as tokens per batch.
type limitedOrder interface{ Limit() *grouplimit.Limit }

// keptEpochs is the number of cached epochs. It covers the current epoch and those that are being prefetched.
const keptEpochs = 4

// of returns the allowed rows for a step. The first of these that applies determines them:
//
//  1. An external sampler in ctx, if it provides a bitset of its samples.
//  2. Config.Sampler, whose samples may differ in each epoch.
//  3. The dataset itself, which allows all selected rows except those with a weight of 0.
func (a *allowedRows) of(ctx context.Context, step batch.Step) (_ *view.Allowed, err error) {
	var key allowedKey
	var externalSamples skipping.Bits
	if external := skipping.SamplerOf(ctx); external != nil {
		if externalSamples, err = external.Allowed(ctx, step.Index); err != nil {
			return nil, err
		}
		if len(externalSamples) > 0 {
			key.external = external
		}
	}
	// An empty Config.Sampler is only a placeholder for an external one.
	hasConfigSampler := a.cfg.Sampler != nil && a.plan.Load().sampler.Order.Len() > 0
	if hasConfigSampler {
		key.epoch = step.Epoch
	}

	a.mu.Lock()
	defer a.mu.Unlock()
	for _, cached := range a.recent {
		if cached.key == key {
			return cached.rows, nil
		}
	}
	var bySampler *view.Allowed
	if key.external != nil {
		// Bits.From finds the next sample in the bitset. The function type skipping.From makes an iterator from it.
		replacementsOf := skipping.From(externalSamples.From).After
		bySampler = a.fromSampler(externalSamples.Has, replacementsOf)
	} else if hasConfigSampler {
		bySampler = a.ofConfigSampler(step.Epoch)
	}
	// The reader expands any buckets into their rows. Given nil, it returns the rows that the dataset itself allows.
	rows, err := a.reader.Allowed(ctx, bySampler)
	if err != nil {
		return nil, err
	}
	if len(a.recent) == keptEpochs {
		a.recent = a.recent[1:]
	}
	a.recent = append(a.recent, allowedEpoch{key: key, rows: rows})
	return rows, nil
}

// ofConfigSampler returns the samples that Config.Sampler allows in an epoch.
func (a *allowedRows) ofConfigSampler(epoch int) *view.Allowed {
	allEpochs := a.plan.Load().sampler.Allowed()
	has := func(sample int) bool { return allEpochs.Has(epoch, sample) }
	replacementsOf := func(sample int) iter.Seq[int] { return allEpochs.After(epoch, sample) }
	sampled := a.fromSampler(has, replacementsOf)
	if order, ok := a.plan.Load().sampler.Order.(limitedOrder); ok {
		sampled.Limit = order.Limit()
	}
	return sampled
}

// after yields the rows that may replace a bad row. It is for callers that cannot shrink a bucket, so it also
// yields rows that exceed the bucket's size limit, as a last resort.
func (a *allowedRows) after(allowed *view.Allowed, row int) iter.Seq[int] {
	if hasBuckets := allowed.BucketRows != nil; !hasBuckets {
		return allowed.After(row)
	}
	warnOfOversize := func() {
		a.warned.Do("limit", func() {
			a.cfg.Warn("a bucket exceeds its size limit because no valid row is short enough to replace a bad row; " +
				"select only the valid rows before calling bucket")
		})
	}
	return allowed.Limit.FittingFirst(allowed.After(row), row, allowed.BucketRows(row), warnOfOversize)
}

// fromSampler builds a view.Allowed from two functions: has tests a sample, and others yields its replacements.
// Replacements beyond the end of the dataset are left out.
func (a *allowedRows) fromSampler(has func(int) bool, others func(int) iter.Seq[int]) *view.Allowed {
	exists := func(sample int) bool { return sample < a.set.Len() }
	return &view.Allowed{Has: has, After: func(sample int) iter.Seq[int] { return filterSamples(others(sample), exists) }}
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
