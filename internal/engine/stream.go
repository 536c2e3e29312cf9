package engine

import (
	"cmp"
	"context"
	"math/rand/v2"
	"reflect"
	"runtime"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine/bookmark"
	"github.com/shardfeed/shardfeed/internal/engine/endless"
	"github.com/shardfeed/shardfeed/internal/engine/stream"
	"github.com/shardfeed/shardfeed/internal/engine/view"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/sampler"
)

// Streaming specifies how to read a [Stream].
type Streaming struct {
	// Options configure how the files are read. Zero fields default to the values in Config.Options.
	Options storage.Options

	// Transform, if not nil, converts input rows to any number of output rows, for example to tokenize text. It
	// must return the same columns each time, or nil to drop all the rows. Create the columns with batch.Values
	// and batch.Ragged. Transform is called concurrently. To mark rows as bad, it returns a *batch.SampleError
	// for each of them, combined with errors.Join.
	//
	// Transform must be deterministic, so use [Rows.Rand] for random numbers. Open calls it on a few rows to
	// determine the columns. To support Config.Origins, it should call [Rows.SetInputs].
	//
	// Options.Pad applies to the result. Options.MaxLength truncates only the lists that are read from the files, so
	// Transform must truncate the lists that it creates.
	Transform func(ctx context.Context, rows Rows) ([]batch.Column, error)
	// Name identifies Transform in error messages. The default is the name of the function.
	Name string

	// Length is the number of rows in an epoch, or of packed rows after Pack. Each epoch continues where the
	// previous one ended. If Length is 0, there is a single endless epoch.
	Length int

	// Lanes is the number of files that all ranks together read at a time. Each lane is a sequence of files that
	// fills a share of the global batch. Ranks that share a lane each read and transform all of it. A resumed
	// run keeps its lanes, unless Lanes is set and Config.AllowChanges is true.
	//
	// The default is the largest number of lanes among which the bytes can be divided evenly, within these limits:
	//
	//   - It never exceeds the global batch size.
	//   - It is capped at about 64, or at 8 with Packing.Keep. With Pack, the cap rises to an eighth of the global
	//     batch size if that is larger.
	//   - In a mixture, a source with less than a quarter of the weight gets fewer lanes, down to 8.
	Lanes int
	// Window is the size of the shuffle window: the number of rows that a lane shuffles and packs together. By
	// default, a window ends after 8,192 rows or 8 MiB.
	//
	// With Pack, the default window ends after 131,072 rows or 768 × Packing.Length bytes, which is 3 MiB for a
	// length of 4,096. The limit in bytes is at least 1 MiB and at most 32 MiB.
	//
	// If a filter leaves too few documents to fill the packed rows, default windows are combined. That stops when
	// the padding falls to 0.25%, there are 100 packed rows, or the pass over the files ends.
	Window int

	// Foreign marks a Transform that runs in another process. It is for shardfeed's internal use. Such a
	// transform differs in these ways:
	//
	//   - It receives its rows as if Options.Whole and Options.Nulls were set.
	//   - It must not reuse the memory of its result.
	//   - Open does not run it to determine the columns. Call [Pipeline.Describe] for that.
	//   - Without Pack, it returns two binary columns: the rows for [Pipeline.ForeignRows], and a digest of each
	//     row that is the same in every process.
	Foreign bool
}

// Stream returns a Dataset that reads each file sequentially, without an index or a row count. Open only lists
// the files. A stream is endless, and is reshuffled in each pass over its files. A step contains the same rows
// for any number of ranks, and each rank reads roughly its share of the files.
//
// A stream can be packed, and then mixed with other streams and datasets. The other operations require a known
// number of rows. The order "sequential" reads the rows as they are stored. See docs/concepts/streams.md.
//
// Stream is unrelated to the "streaming" value of Config.Order, which is for datasets with known row counts.
func Stream(path string, s Streaming) Dataset {
	return Dataset{open: func(common openOptions, use view.ReadMode) (*view.Set, error) {
		if err := s.validate(); err != nil {
			return nil, err
		}
		cfg := s.config(path, common.Options)
		cfg.WarnResume = common.warnResume
		return view.OpenStream(cfg, s.Length, use)
	}}
}

// validate returns an error if s.Length, s.Lanes or s.Window is out of range.
func (s Streaming) validate() error {
	switch {
	case s.Length < 0 || s.Length >= endless.LaneRows:
		return fault.Optionf("pipeline: invalid Streaming.Length %d: must be between 1 and %d, or unset for an endless stream",
			s.Length, endless.LaneRows-1)
	case s.Lanes < 0 || s.Lanes > bookmark.MaxLanes:
		return fault.Optionf("pipeline: invalid Streaming.Lanes %d: must be between 1 and %d, or unset", s.Lanes, bookmark.MaxLanes)
	case s.Window < 0:
		return fault.Optionf("pipeline: invalid Streaming.Window %d: must be at least 1, or unset", s.Window)
	}
	return nil
}

// config converts s to a stream.Config for the files at path. Zero fields of s.Options are filled in from defaults.
func (s Streaming) config(path string, defaults storage.Options) stream.Config {
	opts := withDefaults(s.Options, defaults)
	cfg := stream.Config{Path: path, Options: opts, Lanes: s.Lanes, Window: s.Window}
	if s.Transform == nil {
		return cfg
	}
	cfg.Foreign = s.Foreign
	cfg.Name = cmp.Or(s.Name, runtime.FuncForPC(reflect.ValueOf(s.Transform).Pointer()).Name())
	cfg.Transform = func(ctx context.Context, c *stream.TransformBatch) ([]batch.Column, error) {
		return s.Transform(ctx, newRows(c))
	}
	return cfg
}

// Rows is the input of a stream's transform: up to a few hundred shuffled rows, which are valid until the
// transform returns. Its Epoch field is the number of the pass over the files, and Samples contains a random
// number for each row.
type Rows struct {
	*batch.Batch
	// These fields are for shardfeed's internal use. Packed reports whether the result will be packed. Keep
	// lists the result's per-token columns once they are known, and is unrelated to Packing.Keep. Optional lists
	// the per-token columns that a document may omit.
	Packed   bool
	Keep     []string
	Optional []string

	input *stream.TransformBatch
}

// newRows wraps an internal batch in the Rows type that is passed to Streaming.Transform.
func newRows(in *stream.TransformBatch) Rows {
	rows := Rows{Batch: in.Batch, Packed: in.Stream().Packed(), input: in}
	if rows.Packed {
		inspected := in.Stream().InspectedColumns()
		rows.Keep = append(in.Stream().TokenColumns(), inspected...)
		rows.Optional = append(in.Stream().OptionalColumns(), inspected...)
	}
	return rows
}

// Len returns the number of rows.
func (r Rows) Len() int { return len(r.Samples) }

// Text returns a copy of row i of a column of text. It panics if there is no such column.
func (r Rows) Text(column string, i int) string { return string(r.Column(column).Row(i).Data) }

// Seed returns a deterministic random seed for row i. It depends only on Config.Seed, the row's source, file and
// position, and the number of the current pass over the files.
func (r Rows) Seed(i int) uint64 { return r.input.Seed(i) }

// Rand returns a random number generator for row i, from its Seed.
func (r Rows) Rand(i int) *rand.Rand { return sampler.Rand(r.Seed(i), 0, 0) }

// Origin returns the file that has row i, and the number of the row there.
func (r Rows) Origin(i int) (file string, row int) { return r.input.Origin(i) }

// Skip reports row i as bad. It returns nil if Options.SkipBad allows skipping the row, and the transform should
// then omit it. Otherwise, the transform should return the error.
func (r Rows) Skip(i int, why error) error { return r.input.Skip(i, why) }

// SetInputs records where the transform's output comes from: output row k comes from input row inputs[k], or
// from an unknown row if that is -1. It does not affect the output.
//
// Without SetInputs, every output row lists all input rows in batch.Origin.Candidates. Also, resuming with a
// changed transform may skip the undelivered output of this call.
func (r Rows) SetInputs(inputs []int) { r.input.SetInputs(inputs) }

// LeaveOut reports a column of arrays that the transform has omitted from its result because Pack would not
// pack it. The pipeline can then warn that the column is missing.
//
// Deprecated: This is shardfeed's own plumbing. It keeps working, but programs don't need it.
func (r Rows) LeaveOut(column string) { r.input.OmitColumn(column) }

// Head returns a Dataset with the first rows of the stream's files. It has the same columns as r, and is valid
// until the pipeline is closed.
//
// Deprecated: This is shardfeed's own plumbing. It keeps working, but programs don't need it.
func (r Rows) Head() Dataset {
	return Dataset{open: func(openOptions, view.ReadMode) (*view.Set, error) { return view.Head(r.input.Stream()), nil }}
}

// HasStreams reports whether the data is a [Stream], or a mixture with one.
func (p *Pipeline) HasStreams() bool { return p.set.HasStreams() }

// Endless reports whether the dataset is an infinite stream. If so, Len and Steps return very large placeholder
// values.
func (p *Pipeline) Endless() bool { return p.set.Endless() }

// Origin describes the file and row that a sample of a recent batch comes from. It returns "" unless the sample
// is from a stream without a transform or packing.
//
// Deprecated: This is shardfeed's own plumbing. It keeps working, but programs don't need it.
func (p *Pipeline) Origin(sample int) string { return p.reader.Origin(sample) }

// ForeignRows returns, for each sample, the row that an unpacked Streaming.Foreign transform has produced. Do not
// pass such samples to Read. A sample from any other kind of source has a nil entry, and is read with Read.
//
// Deprecated: This is shardfeed's own plumbing. It keeps working, but programs don't need it.
func (p *Pipeline) ForeignRows(ctx context.Context, samples []int) ([][]byte, error) {
	return p.reader.OpaqueRows(ctx, samples)
}
