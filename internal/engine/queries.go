package engine

import (
	"context"
	"fmt"
	"iter"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine/view"
	"github.com/shardfeed/shardfeed/internal/rows/ordering"
	"github.com/shardfeed/shardfeed/internal/rows/skipping"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file contains the read-only methods that describe a pipeline's data.

// Columns implements pipeline.Pipeline.Columns.
func (p *Pipeline) Columns() []storage.Column { return p.columns }

// Classes implements pipeline.Pipeline.Classes.
func (p *Pipeline) Classes() map[string][]string {
	classes := map[string][]string{}
	for _, c := range p.columns {
		if c.Classes != nil {
			classes[c.Name] = c.Classes
		}
	}
	return classes
}

// Len implements pipeline.Pipeline.Len.
func (p *Pipeline) Len() int { return p.set.Len() }

// ReadsEachRowOnce reports whether the sampling order of the first epoch visits each row exactly once. That is usually
// not so after [Dataset.Weighted] or [Mix], even if other operations follow, and never with a [Stream]. Padding, a
// dropped tail and replaced rows don't count. The call may take time proportional to the number of samples.
func (p *Pipeline) ReadsEachRowOnce() bool {
	if p.set.HasStreams() || p.set.HasUnevenDraw() {
		return false
	}
	order := p.Sampler().Order
	if _, isPermutation := order.(ordering.Invertible); isPermutation {
		return order.Len() == p.set.Len()
	}
	return view.IsPermutation(order.Epoch(p.cfg.Seed, 0), order.Len(), p.set.Len())
}

// Samples implements pipeline.Pipeline.Samples.
func (p *Pipeline) Samples() int { return p.reader.Rows() }

// File implements pipeline.Pipeline.File.
func (p *Pipeline) File(sample int) string { return p.reader.File(sample) }

// Version implements pipeline.Pipeline.Version.
func (p *Pipeline) Version() string { return p.set.Version() }

// Table implements pipeline.Pipeline.Table.
func (p *Pipeline) Table() *storage.Table { return p.firstTable() }

// Tables is like [Pipeline.Table], but returns the tables of all sources in a mixture or concatenation.
func (p *Pipeline) Tables() []*storage.Table { return p.set.Tables() }

// Config implements pipeline.Pipeline.Config.
func (p *Pipeline) Config() Config { return p.cfg }

// Origins implements pipeline.Pipeline.Origins.
func (p *Pipeline) Origins(ctx context.Context, samples []int) ([][]batch.Origin, error) {
	// A stream knows the origin of a row only once it has produced that row.
	if err := p.reader.Await(ctx, samples); err != nil {
		return nil, err
	}
	return p.reader.Origins(ctx, samples)
}

// Replacements implements pipeline.Pipeline.Replacements.
func (p *Pipeline) Replacements(ctx context.Context, epoch, sample int) (iter.Seq[int], error) {
	return p.ReplacementsFrom(ctx, epoch, sample, nil)
}

// ReplacementsFrom is like [Pipeline.Replacements], but yields only samples that external allows, unless it is nil.
func (p *Pipeline) ReplacementsFrom(ctx context.Context, epoch, sample int, external *skipping.Sampler) (iter.Seq[int], error) {
	if sample < 0 || sample >= p.Samples() {
		return nil, fmt.Errorf("pipeline: sample %d is out of range: the dataset has %d samples", sample, p.Samples())
	}
	allowed, err := p.skipper.finder.eligibleRows(ctx, batch.Step{Epoch: epoch}, external)
	if err != nil {
		return nil, err
	}
	return p.skipper.finder.orderedCandidates(allowed, sample), nil
}

// LostRows implements pipeline.Pipeline.LostRows.
func (p *Pipeline) LostRows() int { return p.skipper.failures.lostShards().Rows }

// BadRows implements pipeline.Pipeline.BadRows.
func (p *Pipeline) BadRows() int { return p.skipper.failures.numBadRows() }
