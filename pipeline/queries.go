package pipeline

import (
	"context"
	"fmt"
	"iter"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards"
)

// This file has the methods that describe a pipeline's data and work, and change nothing.

// Columns describes the columns of the batches before Config.Transform, or returns nil after New. The
// caller must not change the result.
//
// A column of images that keep their size is followed by a column of the kind "size". In packed batches,
// the kind "offsets" marks one list for the whole batch, and "scalar" one number. The columns of
// Packing.Keep have the kind "kept", and positions with several axes the kind "positions".
func (p *Pipeline) Columns() []shards.Column { return p.columns }

// Classes returns the class names of each column that has class numbers. The caller must not change
// the names.
func (p *Pipeline) Classes() map[string][]string {
	classes := map[string][]string{}
	for _, c := range p.columns {
		if c.Classes != nil {
			classes[c.Name] = c.Classes
		}
	}
	return classes
}

// Len returns the number of samples that all ranks together read in an epoch.
func (p *Pipeline) Len() int { return p.set.Len() }

// Samples returns the range of sample numbers: those in a batch are from 0 to Samples()-1. It is not the
// length of an epoch, which is [Pipeline.Len]. The two differ after Weighted, Mix and Bucket, and for a
// [Stream].
func (p *Pipeline) Samples() int { return p.reader.Rows() }

// File returns the name of the file that has a sample of a batch, for errors.
func (p *Pipeline) File(sample int) string { return p.reader.File(sample) }

// Version returns a hash of the data that changes if the samples may have changed: see
// shards.Table.Version. It is not the version of shardfeed.
func (p *Pipeline) Version() string { return p.set.Version() }

// Table returns the first table that Open has opened, or nil without files. It has the rows of the files,
// before Select, Pack and the other operations. The pipeline closes it.
func (p *Pipeline) Table() *shards.Table { return p.firstTable() }

// Origins locates the documents of some samples in the files, with or without Config.Origins:
// see batch.Batch.Origins. The samples are those of a batch. For a stream, those of an earlier batch
// may have to be read and transformed again.
func (p *Pipeline) Origins(ctx context.Context, samples []int) ([][]batch.Origin, error) {
	if err := p.reader.Await(ctx, samples); err != nil {
		return nil, err
	}
	return p.reader.Origins(ctx, samples)
}

// Replacements yields the samples that may replace a bad one in an epoch. With Options.SkipBad, the
// pipeline reads the first good one. A loop that finds bad samples by itself can do the same.
//
// The samples after the bad one come first, and then those before it. Samples that the run holds out
// never come, whether by a selection, by a weight of 0, or by Config.Sampler (see sampler.Allowed).
// The result doesn't depend on the rank or the step.
//
// After [Dataset.Bucket], the rows that would exceed the limit of the bad one's bucket come last, the
// shortest first, and with a warning. The pipeline doesn't use those: it makes the bucket smaller.
func (p *Pipeline) Replacements(ctx context.Context, epoch, sample int) (iter.Seq[int], error) {
	if sample < 0 || sample >= p.Samples() {
		return nil, fmt.Errorf("pipeline: sample %d is out of range: the dataset has %d samples", sample, p.Samples())
	}
	allowed, err := p.skipper.allowed.of(ctx, batch.Step{Epoch: epoch})
	if err != nil {
		return nil, err
	}
	return p.skipper.allowed.after(allowed, sample), nil
}

// LostRows returns how many rows of lost shards the pipeline has met so far. Other rows replace them,
// within Options.SkipBad. Single bad samples don't count here: Options.Skipped gets those.
func (p *Pipeline) LostRows() int { return p.skipper.losses.Load().Rows }
