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

// allowedRows finds the rows that may replace an unreadable row. Only rows that training could read anyway are
// allowed, so that validation data cannot leak into it. The result is computed on first use and cached.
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

// forStep returns the allowed rows for a step. The first of these that applies determines them:
//
//  1. An external sampler in ctx, if it provides a bitset of its samples.
//  2. Config.Sampler, whose samples may differ in each epoch.
//  3. The dataset itself, which allows all selected rows except those with a weight of 0.
func (a *allowedRows) forStep(ctx context.Context, step batch.Step) (*view.Allowed, error) {
	external, externalSamples, err := externalSamplerWithBitset(ctx, step)
	if err != nil {
		return nil, err
	}
	hasBitset := external != nil
	// A Config.Sampler without samples does not count: it is only a placeholder for an external sampler.
	hasConfigSampler := a.cfg.Sampler != nil && a.plan.Load().sampler.Order.Len() > 0
	key := allowedKey{external: external}
	if hasConfigSampler {
		key.epoch = step.Epoch
	}
	// A sample is a row, or a bucket of rows of similar length. reader.Allowed converts allowed samples to rows.
	return a.cached(key, func() (*view.Allowed, error) {
		switch {
		case hasBitset:
			return a.reader.Allowed(ctx, a.ofBitset(externalSamples))
		case hasConfigSampler:
			return a.reader.Allowed(ctx, a.ofConfigSampler(step.Epoch))
		}
		return a.reader.Allowed(ctx, nil) // the rows that the dataset itself allows
	})
}

// externalSamplerWithBitset returns the sampler in ctx, and the bitset of its samples. Unless both exist,
// it returns nil for both.
func externalSamplerWithBitset(ctx context.Context, step batch.Step) (*skipping.Sampler, skipping.Bits, error) {
	external := skipping.SamplerOf(ctx)
	if external == nil {
		return nil, nil, nil
	}
	samples, err := external.Allowed(ctx, step.Index)
	if err != nil || len(samples) == 0 {
		return nil, nil, err
	}
	return external, samples, nil
}

// cached returns the cached rows for a key. If there are none, it calls compute, and caches the result.
func (a *allowedRows) cached(key allowedKey, compute func() (*view.Allowed, error)) (*view.Allowed, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, entry := range a.recent {
		if entry.key == key {
			return entry.rows, nil
		}
	}
	rows, err := compute()
	if err != nil {
		return nil, err
	}
	if len(a.recent) == keptEpochs {
		a.recent = a.recent[1:]
	}
	a.recent = append(a.recent, allowedEpoch{key: key, rows: rows})
	return rows, nil
}

// ofBitset returns the samples that are in a bitset.
func (a *allowedRows) ofBitset(samples skipping.Bits) *view.Allowed {
	// The method samples.From finds the first allowed sample at or after a given one. Storing it as the function type
	// skipping.From gives it that type's method After, which calls it repeatedly to list the replacements.
	var findAllowed skipping.From = samples.From
	replacementsOf := findAllowed.After
	return a.newAllowed(samples.Has, replacementsOf)
}

// ofConfigSampler returns the samples that Config.Sampler allows in an epoch.
func (a *allowedRows) ofConfigSampler(epoch int) *view.Allowed {
	allEpochs := a.plan.Load().sampler.Allowed()
	has := func(sample int) bool { return allEpochs.Has(epoch, sample) }
	replacementsOf := func(sample int) iter.Seq[int] { return allEpochs.After(epoch, sample) }
	sampled := a.newAllowed(has, replacementsOf)
	if order, ok := a.plan.Load().sampler.Order.(limitedOrder); ok {
		sampled.Limit = order.Limit()
	}
	return sampled
}

// fittingFirst yields the rows that may replace a bad row. Rows that keep its bucket within the size limit come
// first. Longer rows follow as a last resort, for callers that cannot make room by removing rows from the bucket.
func (a *allowedRows) fittingFirst(allowed *view.Allowed, row int) iter.Seq[int] {
	if allowed.BucketRows == nil { // the data has no buckets
		return allowed.After(row)
	}
	warnOfOversize := func() {
		a.warned.Do("limit", func() {
			a.cfg.Warn("a batch exceeds the bucket size limit because an unreadable row was replaced with a longer row; " +
				"to prevent this, filter out unreadable rows before bucketing")
		})
	}
	return allowed.Limit.FittingFirst(allowed.After(row), row, allowed.BucketRows(row), warnOfOversize)
}

// newAllowed builds a view.Allowed from two functions: has tests a sample, and replacementsOf yields its replacements.
// Replacements beyond the end of the dataset are left out.
func (a *allowedRows) newAllowed(has func(int) bool, replacementsOf func(int) iter.Seq[int]) *view.Allowed {
	exists := func(sample int) bool { return sample < a.set.Len() }
	return &view.Allowed{Has: has, After: func(sample int) iter.Seq[int] { return filterSamples(replacementsOf(sample), exists) }}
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
