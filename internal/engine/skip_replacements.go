package engine

import (
	"context"
	"iter"
	"sync"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/once"
	"github.com/shardfeed/shardfeed/internal/engine/view"
	"github.com/shardfeed/shardfeed/internal/rows/grouplimit"
	"github.com/shardfeed/shardfeed/internal/rows/skipping"
)

// replacementFinder finds the rows that may replace an unreadable row. Only rows that training could read anyway are
// allowed, so that validation data cannot leak into it. Results are computed on first use and cached.
type replacementFinder struct {
	*openedDataset
	plan *currentPlan

	mu     sync.Mutex
	recent []replacementCacheEntry // cached results, oldest first
	warned once.Keys               // suppresses duplicate warnings
}

// replacementCacheEntry caches the rows that may replace unreadable rows, for one sampler and epoch.
type replacementCacheEntry struct {
	key  replacementCacheKey
	rows *view.EligibleRows
}

// replacementCacheKey identifies the sampler and epoch for which a set of replacement rows was computed.
type replacementCacheKey struct {
	external *skipping.Sampler // a sampler outside the pipeline, such as Python's, or nil
	epoch    int               // always 0 without Config.Sampler
}

// limitedOrder is a sampling order that forms groups of samples with a size limit, such as tokens per batch.
type limitedOrder interface{ Limit() *grouplimit.Limit }

// maxCachedEpochs is the number of cached epochs. It covers the current epoch and those that are being prefetched.
const maxCachedEpochs = 4

// eligibleRows returns the rows that may replace an unreadable sample in step. The first of these that applies
// determines them:
//
//  1. The external sampler, if it is not nil and provides a bitset of its samples.
//  2. Config.Sampler, whose samples may differ in each epoch.
//  3. The dataset itself, which allows all selected rows except those with a weight of 0.
func (f *replacementFinder) eligibleRows(ctx context.Context, step batch.Step, external *skipping.Sampler) (*view.EligibleRows, error) {
	externalSamples, err := external.Samples(ctx, step.Index)
	if err != nil {
		return nil, err
	}
	hasBitset := len(externalSamples) > 0
	// A Config.Sampler without samples does not count: it is only a placeholder for an external sampler.
	hasConfigSampler := f.cfg.Sampler != nil && f.plan.Load().sampler.Order.Len() > 0
	var key replacementCacheKey
	if hasBitset {
		key.external = external
	}
	if hasConfigSampler {
		key.epoch = step.Epoch
	}
	// A sample is a row, or a bucket of rows of similar length. reader.Allowed converts allowed samples to rows.
	return f.getOrCompute(key, func() (*view.EligibleRows, error) {
		switch {
		case hasBitset:
			return f.reader.EligibleRows(ctx, f.eligibleRowsFromBitset(externalSamples))
		case hasConfigSampler:
			return f.reader.EligibleRows(ctx, f.eligibleRowsFromSampler(step.Epoch))
		}
		return f.reader.EligibleRows(ctx, nil) // the rows that the dataset itself allows
	})
}

// getOrCompute returns the cached set of replacement rows for key. On a cache miss, it calls compute and caches the
// result.
func (f *replacementFinder) getOrCompute(key replacementCacheKey, compute func() (*view.EligibleRows, error)) (*view.EligibleRows, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, entry := range f.recent {
		if entry.key == key {
			return entry.rows, nil
		}
	}
	rows, err := compute()
	if err != nil {
		return nil, err
	}
	if len(f.recent) == maxCachedEpochs {
		f.recent = f.recent[1:]
	}
	f.recent = append(f.recent, replacementCacheEntry{key: key, rows: rows})
	return rows, nil
}

// eligibleRowsFromBitset converts a bitset of sample indices to the set of rows that may replace unreadable samples.
func (f *replacementFinder) eligibleRowsFromBitset(samples skipping.Bits) *view.EligibleRows {
	// The method samples.From finds the first allowed sample at or after a given one. Storing it as the function type
	// skipping.From gives it that type's method After, which calls it repeatedly to list the replacements.
	var findAllowed skipping.From = samples.From
	replacementsOf := findAllowed.After
	return f.newEligibleRows(samples.Has, replacementsOf)
}

// eligibleRowsFromSampler returns the rows that may replace unreadable samples when a custom sampler is used: those
// that Config.Sampler can yield in the given epoch.
func (f *replacementFinder) eligibleRowsFromSampler(epoch int) *view.EligibleRows {
	allEpochs := f.plan.Load().sampler.Allowed()
	has := func(sample int) bool { return allEpochs.Has(epoch, sample) }
	replacementsOf := func(sample int) iter.Seq[int] { return allEpochs.After(epoch, sample) }
	sampled := f.newEligibleRows(has, replacementsOf)
	if order, ok := f.plan.Load().sampler.Order.(limitedOrder); ok {
		sampled.Limit = order.Limit()
	}
	return sampled
}

// orderedCandidates yields the rows that may replace the unreadable badRow, best first. If rows are batched by
// length, those too long for the batch's size limit come last, as a fallback for callers that cannot shrink the
// batch.
func (f *replacementFinder) orderedCandidates(allowed *view.EligibleRows, badRow int) iter.Seq[int] {
	if allowed.BucketRows == nil { // the data has no buckets
		return allowed.After(badRow)
	}
	warnOfOversize := func() {
		f.warned.Do("limit", func() {
			f.cfg.Warn("a batch exceeds the bucket size limit because an unreadable row was replaced with a longer row; " +
				"to prevent this, filter out unreadable rows before bucketing")
		})
	}
	return allowed.Limit.FittingFirst(allowed.After(badRow), badRow, allowed.BucketRows(badRow), warnOfOversize)
}

// newEligibleRows returns a set of rows that may replace unreadable samples. The contains function tests membership,
// and the replacements function yields the candidates for one sample. Candidates beyond the end of the dataset are
// skipped.
func (f *replacementFinder) newEligibleRows(contains func(int) bool, replacements func(int) iter.Seq[int]) *view.EligibleRows {
	exists := func(sample int) bool { return sample < f.set.Len() }
	return &view.EligibleRows{Has: contains, After: func(sample int) iter.Seq[int] { return filterSamples(replacements(sample), exists) }}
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
