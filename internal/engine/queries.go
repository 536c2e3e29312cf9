package engine

import (
	"context"
	"fmt"
	"iter"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine/view"
	"github.com/shardfeed/shardfeed/internal/rows/ordering"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file contains the read-only methods that describe a pipeline's data.

// Columns describes the columns of the batches before Config.Transform. It returns nil if the pipeline was
// created by [New]. The caller must not change the result.
//
// Besides the kinds of columns that files have, these may appear:
//
//   - "size" has the size of each image. It follows a column of images that are not resized.
//   - "offsets" is one list for a whole packed batch.
//   - "scalar" is one number for a whole packed batch.
//   - "kept" is a column of Packing.Keep.
//   - "positions" has token positions with several axes.
func (p *Pipeline) Columns() []storage.Column { return p.columns }

// Classes returns the class names for each class label column, keyed by column name. The caller must not modify the
// slices.
func (p *Pipeline) Classes() map[string][]string {
	classes := map[string][]string{}
	for _, c := range p.columns {
		if c.Classes != nil {
			classes[c.Name] = c.Classes
		}
	}
	return classes
}

// Len returns the number of samples in an epoch of the dataset, for all ranks together. It ignores Config.Sampler,
// whose epochs have the length Sampler().Order.Len().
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

// Samples returns the size of the sample index range: all indices in a batch are in [0, Samples()). This can differ
// from the epoch length, [Pipeline.Len], for weighted, mixed, bucketed or streamed datasets.
func (p *Pipeline) Samples() int { return p.reader.Rows() }

// File returns the name of the file that contains a sample, for use in error messages.
func (p *Pipeline) File(sample int) string { return p.reader.File(sample) }

// Version returns a hash of the data that changes if the samples may have changed: see
// shards.Table.Version. It is not the version of shardfeed.
func (p *Pipeline) Version() string { return p.set.Version() }

// Table returns the first table that Open has opened, or nil without files. It has the rows of the files,
// before Select, Pack and the other operations. The pipeline closes it.
func (p *Pipeline) Table() *storage.Table { return p.firstTable() }

// Tables is like [Pipeline.Table], but returns the tables of all sources in a mixture or concatenation.
func (p *Pipeline) Tables() []*storage.Table { return p.set.Tables() }

// Config returns the pipeline's configuration, in which some defaults are filled in. The caller must not change
// its maps and slices.
func (p *Pipeline) Config() Config { return p.cfg }

// Origins returns the files and rows that the given samples come from: see batch.Batch.Origins. It accepts
// sample numbers from a batch, and does not require Config.Origins. For a stream, samples from an earlier batch
// may have to be read and transformed again.
func (p *Pipeline) Origins(ctx context.Context, samples []int) ([][]batch.Origin, error) {
	// A stream knows the origin of a row only once it has produced that row.
	if err := p.reader.Await(ctx, samples); err != nil {
		return nil, err
	}
	return p.reader.Origins(ctx, samples)
}

// Replacements yields the samples that may replace a bad one in an epoch. With Options.SkipBad, the
// pipeline reads the first good one. A loop that finds bad samples by itself can do the same.
//
// The samples after the bad one are yielded first, and then those before it. Samples that are excluded by a
// selection, a weight of 0 or Config.Sampler (see sampler.Allowed) are never yielded. The result does not depend
// on the rank or the step.
//
// After [Dataset.Bucket], rows that are too long for the bad sample's bucket are yielded last, shortest first,
// with a warning. They are a last resort for custom loops. The pipeline's own loop shrinks the bucket instead.
func (p *Pipeline) Replacements(ctx context.Context, epoch, sample int) (iter.Seq[int], error) {
	if sample < 0 || sample >= p.Samples() {
		return nil, fmt.Errorf("pipeline: sample %d is out of range: the dataset has %d samples", sample, p.Samples())
	}
	allowed, err := p.skipper.finder.eligibleRows(ctx, batch.Step{Epoch: epoch})
	if err != nil {
		return nil, err
	}
	return p.skipper.finder.orderedCandidates(allowed, sample), nil
}

// LostRows returns the number of rows in the missing or corrupt shards found so far. These rows are replaced, up
// to the limit of Options.SkipBad. Individual bad samples are counted by [Pipeline.BadRows] instead.
func (p *Pipeline) LostRows() int { return p.skipper.failures.lostShards().Rows }

// BadRows returns the number of distinct samples that were replaced or dropped so far because they failed individually,
// as a corrupt image does. It includes prefetched batches, but not the malformed rows that are omitted when files are
// decoded.
func (p *Pipeline) BadRows() int { return p.skipper.failures.numBadRows() }
