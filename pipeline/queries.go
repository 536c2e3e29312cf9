package pipeline

import (
	"context"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/mirror"
	"github.com/shardfeed/shardfeed/internal/handle"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/shards"
)

// Len returns the number of samples in an epoch of the dataset, for all ranks together. It ignores Config.Sampler,
// whose epochs have the length Sampler().Order.Len().
func (p *Pipeline) Len() int { return p.engine().Len() }

// Endless reports whether the dataset is an infinite stream. If so, Len and Steps return very large placeholder
// values.
func (p *Pipeline) Endless() bool { return p.engine().Endless() }

// Samples returns the size of the sample index range: all indices in a batch are in [0, Samples()). This can differ
// from the epoch length, [Pipeline.Len], for weighted, mixed, bucketed or streamed datasets.
func (p *Pipeline) Samples() int { return p.engine().Samples() }

// Steps returns the number of batches that this rank reads in an epoch. If the run has resumed in the middle of an
// epoch after files were added, the number grows when the next epoch begins.
func (p *Pipeline) Steps() int { return p.engine().Steps() }

// Plan returns the samples that this rank reads in each step, without reading them. It does not describe how
// [Dataset.Pack] assigns documents to rows.
func (p *Pipeline) Plan() loader.Plan { return p.engine().Plan() }

// Sampler returns the sampler of this rank, which does not apply Config.DropLast. With Config.Accumulation, its
// steps are optimizer steps. Like [Pipeline.Steps], it describes the current epoch.
func (p *Pipeline) Sampler() sampler.Distributed { return p.engine().Sampler() }

// Prefetch returns the initial values of Config.Workers and Config.Prefetch, with defaults applied. It does not
// fetch anything. A loader with this Config keeps both values fixed.
func (p *Pipeline) Prefetch() loader.Config { return p.engine().Prefetch() }

// Config returns the pipeline's configuration, in which some defaults are filled in. The caller must not change
// its maps and slices.
func (p *Pipeline) Config() Config { return mirror.To[Config](p.engine().Config()) }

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
func (p *Pipeline) Columns() []shards.Column { return mirror.To[[]shards.Column](p.engine().Columns()) }

// Classes returns the class names for each class label column, keyed by column name. The caller must not modify the
// slices.
func (p *Pipeline) Classes() map[string][]string { return p.engine().Classes() }

// Version returns a hash of the data that changes if the samples may have changed: see
// shards.Table.Version. It is not the version of shardfeed.
func (p *Pipeline) Version() string { return p.engine().Version() }

// Table returns the first table that Open has opened, or nil without files. It has the rows of the files,
// before Select, Pack and the other operations. The pipeline closes it.
func (p *Pipeline) Table() *shards.Table {
	table := p.engine().Table()
	if table == nil {
		return nil
	}
	return handle.WithTable(new(shards.Table), table)
}

// File returns the name of the file that contains a sample, for use in error messages.
func (p *Pipeline) File(sample int) string { return p.engine().File(sample) }

// Origins returns the files and rows that the given samples come from: see batch.Batch.Origins. It accepts
// sample numbers from a batch, and does not require Config.Origins. For a stream, samples from an earlier batch
// may have to be read and transformed again.
func (p *Pipeline) Origins(ctx context.Context, samples []int) ([][]batch.Origin, error) {
	return p.engine().Origins(ctx, samples)
}

// LostRows returns the number of rows in the missing or corrupt shards found so far. These rows are replaced, up
// to the limit of Options.SkipBad. Individual bad samples are counted by [Pipeline.BadRows] instead.
func (p *Pipeline) LostRows() int { return p.engine().LostRows() }

// BadRows returns the number of distinct samples that were replaced or dropped so far because they failed individually,
// as a corrupt image does. It includes prefetched batches, but not the malformed rows that are omitted when files are
// decoded.
func (p *Pipeline) BadRows() int { return p.engine().BadRows() }
