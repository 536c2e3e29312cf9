package pipeline

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/skipping"
	"github.com/shardfeed/shardfeed/pipeline/internal/view"
)

// Replacements yields the samples that may replace a bad one in an epoch. With Options.SkipBad, the
// pipeline reads the first good one of them. A loop that finds bad samples by itself can do the same.
//
// They are the samples that follow it, and then those before it, without those that the run holds
// out: by a selection, by a weight of 0, or by Config.Sampler (see sampler.Allowed). The rank
// and the position don't matter.
func (p *Pipeline) Replacements(ctx context.Context, epoch, sample int) (iter.Seq[int], error) {
	if sample < 0 || sample >= p.Samples() {
		return nil, fmt.Errorf("pipeline: sample %d is out of range: there are %d", sample, p.Samples())
	}
	allowed, err := p.skipper.allowed.of(ctx, batch.Step{Epoch: epoch})
	if err != nil {
		return nil, err
	}
	return allowed.After(sample), nil
}

// allowedRows finds the rows that may replace others, when the first one is needed.
type allowedRows struct {
	pipeline *Pipeline

	mu     sync.Mutex
	recent []allowedEpoch
}

// allowedEpoch has the rows that a sampler allows in an epoch.
type allowedEpoch struct {
	external *skipping.Sampler // nil for the pipeline's own
	epoch    int
	rows     *view.Allowed
}

// keptEpochs is enough for the loop, and for the loader and the cache, which are ahead of it.
const keptEpochs = 4

// of returns the allowed rows for a step.
func (a *allowedRows) of(ctx context.Context, step batch.Step) (_ *view.Allowed, err error) {
	p := a.pipeline
	key := allowedEpoch{external: skipping.SamplerOf(ctx)}
	var bits skipping.Bits
	if key.external != nil {
		if bits, err = key.external.Allowed(ctx, step.Index); err != nil {
			return nil, err
		}
	}
	// Without steps, the sampler only stands in for one outside the pipeline.
	hasSampler := p.cfg.Sampler != nil && p.Sampler().Order.Len() > 0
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
		sampled = p.sampled(bits.Has, skipping.From(bits.From).After)
	} else if hasSampler {
		own := p.Sampler().Allowed()
		has := func(sample int) bool { return own.Has(step.Epoch, sample) }
		sampled = p.sampled(has, func(sample int) iter.Seq[int] { return own.After(step.Epoch, sample) })
	}
	if key.rows, err = p.reader.Allowed(ctx, sampled); err != nil {
		return nil, err
	}
	a.recent = append(a.recent[max(0, len(a.recent)+1-keptEpochs):], key)
	return key.rows, nil
}

// sampled returns the samples of the program's own sampler, without those that the data lacks.
func (p *Pipeline) sampled(has func(int) bool, after func(int) iter.Seq[int]) *view.Allowed {
	exists := func(sample int) bool { return sample < p.Len() }
	return &view.Allowed{Has: has, After: func(sample int) iter.Seq[int] { return filterSamples(after(sample), exists) }}
}

// filterSamples yields the samples that keep reports.
func filterSamples(samples iter.Seq[int], keep func(int) bool) iter.Seq[int] {
	return func(yield func(int) bool) {
		for sample := range samples {
			if keep(sample) && !yield(sample) {
				return
			}
		}
	}
}
