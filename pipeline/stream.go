package pipeline

import (
	"cmp"
	"context"
	"math/rand/v2"
	"reflect"
	"runtime"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
	"github.com/shardfeed/shardfeed/pipeline/internal/stream"
	"github.com/shardfeed/shardfeed/pipeline/internal/view"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/shards"
)

// Streaming says how to read a [Stream].
type Streaming struct {
	// Options say how to read the files. Config.Options has the defaults for those that are zero.
	Options shards.Options

	// Transform turns some rows into any number of others, such as texts into tokens. It returns the
	// same columns each time, or nil to drop all the rows. batch.Values and batch.Ragged make them.
	// Several goroutines call it at once. It may be nil.
	//
	// It must give the same result for the same rows, so it takes random numbers from [Rows.Rand].
	// Open calls it for a few rows, to learn the columns. For Config.Origins, it calls [Rows.SetInputs].
	Transform func(ctx context.Context, rows Rows) ([]batch.Column, error)
	// Name stands for Transform in errors. The default is the name of the function.
	Name string

	// Length is the number of rows in an epoch, or of packed rows after Pack. The next epoch goes on
	// where this one has ended. If it is 0, epoch 0 never ends, and there is no other.
	Length int

	// Lanes is the number of files that all ranks together read at a time. The default is as many as
	// can get equal shares of the bytes, up to the global batch, and up to about 64. Ranks that share
	// a lane all read and transform it. A resumed run keeps its lanes, unless Lanes is set and
	// Config.AllowChanges is true.
	//
	// With Pack, the limit is an eighth of the global batch if this is more. In a mixture, a source with
	// under a quarter of the weight gets fewer lanes, down to 8. With Packing.Keep, the limit is 8 in
	// place of 64.
	Lanes int
	// Window is the number of rows that a lane shuffles and packs together. The default is 8,192 rows
	// or 8 MiB. For Pack, it is 768 bytes for each token of a packed row, from 1 to 32 MiB, or
	// 131,072 rows. If a filter leaves few documents, the default packs several windows together, so
	// that rows stay full. It stops at 0.25 % padding, at 100 packed rows, or at the end of the pass.
	Window int

	// Foreign is plumbing for a Transform that another process runs. That gets its rows as with
	// Options.Whole and Options.Nulls, and Open doesn't call it: see [Pipeline.Describe]. It must not
	// use the memory of its result again. Unless the rows are packed, it returns two columns of bytes:
	// the rows for [Pipeline.ForeignRows], and a digest of each that is the same in every process.
	Foreign bool
}

// Stream returns the rows of files that are read from first row to last, without an index or a count:
// Open only lists them. A stream is endless, and is shuffled anew in each pass over its files. A step
// has the same rows on any number of ranks, and each rank reads about its share of the files.
//
// A stream can be packed, and then mixed with other streams and data sets. The other operations need
// counted rows. The order "sequential" reads the rows as they are stored. See docs/guides/streams.md.
//
// A Stream is not the order "streaming" of Config.Order, which is for counted rows.
func Stream(path string, s Streaming) Dataset {
	return Dataset{open: func(common shards.Options, use view.Use) (*view.Set, error) {
		if err := s.check(); err != nil {
			return nil, err
		}
		return view.OpenStream(s.config(path, common), s.Length, use)
	}}
}

func (s Streaming) check() error {
	switch {
	case s.Length < 0 || s.Length >= sampler.LaneRows:
		return fault.Optionf("pipeline: invalid Streaming.Length %d: must be between 1 and %d, or unset for an endless stream",
			s.Length, sampler.LaneRows-1)
	case s.Lanes < 0 || s.Lanes > bookmark.MaxLanes:
		return fault.Optionf("pipeline: invalid Streaming.Lanes %d: must be between 1 and %d, or unset", s.Lanes, bookmark.MaxLanes)
	case s.Window < 0:
		return fault.Optionf("pipeline: invalid Streaming.Window %d: must be at least 1, or unset", s.Window)
	}
	return nil
}

func (s Streaming) config(path string, common shards.Options) stream.Config {
	cfg := stream.Config{Path: path, Options: files{opts: s.Options}.options(common), Lanes: s.Lanes, Window: s.Window}
	if s.Transform == nil {
		return cfg
	}
	cfg.Foreign = s.Foreign
	cfg.Name = cmp.Or(s.Name, runtime.FuncForPC(reflect.ValueOf(s.Transform).Pointer()).Name())
	cfg.Transform = func(ctx context.Context, c *stream.TransformBatch) ([]batch.Column, error) {
		return s.Transform(ctx, rowsOf(c))
	}
	return cfg
}

// Rows are what the transform of a stream gets: up to a few hundred shuffled rows. They are valid until
// it returns. Epoch is the pass over the files. Samples has a random number for each row.
type Rows struct {
	*batch.Batch
	// Packed says that the result will be packed. Keep names its columns that have a value for each
	// token, once they are known, and is not Packing.Keep. Optional names the token columns that a
	// document may lack. All three are plumbing.
	Packed   bool
	Keep     []string
	Optional []string

	input *stream.TransformBatch
}

func rowsOf(c *stream.TransformBatch) Rows {
	rows := Rows{Batch: c.Batch, Packed: c.Stream().Packed(), input: c}
	if rows.Packed {
		rows.Keep = c.Stream().TokenColumns()
		rows.Optional = c.Stream().Optional()
	}
	return rows
}

// Len returns the number of rows.
func (r Rows) Len() int { return len(r.Samples) }

// Text returns a copy of row i of a column of text. It panics if there is no such column.
func (r Rows) Text(column string, i int) string { return string(r.Column(column).Row(i).Data) }

// Seed returns a number that depends only on Config.Seed, the source, the pass, the file and the row.
func (r Rows) Seed(i int) uint64 { return r.input.Seed(i) }

// Rand returns a random number generator for row i, from its Seed.
func (r Rows) Rand(i int) *rand.Rand { return sampler.Rand(r.Seed(i), 0, 0) }

// Origin returns the file that has row i, and the number of the row there.
func (r Rows) Origin(i int) (file string, row int) { return r.input.Origin(i) }

// Skip counts row i as bad. If it returns nil, Options.SkipBad allows that, and the transform leaves
// the row out. Otherwise, the transform returns the error.
func (r Rows) Skip(i int, why error) error { return r.input.Skip(i, why) }

// SetInputs says which rows the result of the transform is made of: its row k comes from row
// inputs[k] of r, or from an unknown one if that is -1. It changes no row. Without it, each row of
// the result has all rows of r as its batch.Origin.Candidates, and a later change of the transform may
// leave out what hasn't come of this call.
func (r Rows) SetInputs(inputs []int) { r.input.SetInputs(inputs) }

// LeaveOut says that the transform has made a column of arrays, and doesn't return it because it
// wouldn't be packed.
//
// Deprecated: This is shardfeed's own plumbing. It keeps working, but programs don't need it.
func (r Rows) LeaveOut(column string) { r.input.LeaveOut(column) }

// Head returns the first rows of the stream's files, which have the columns of r. It is valid until
// the pipeline is closed.
//
// Deprecated: This is shardfeed's own plumbing. It keeps working, but programs don't need it.
func (r Rows) Head() Dataset {
	return Dataset{open: func(shards.Options, view.Use) (*view.Set, error) { return view.Head(r.input.Stream()), nil }}
}

// HasStreams reports whether the data is a [Stream], or a mixture with one.
func (p *Pipeline) HasStreams() bool { return p.set.HasStreams() }

// Endless reports whether the data is a stream whose epoch never ends. Len and Steps are huge then.
func (p *Pipeline) Endless() bool { return p.set.Endless() }

// Describe finds the columns of a pipeline with a Streaming.Foreign transform, which it calls for a few
// rows. Call it before Read and Columns. After it has succeeded, and for other pipelines, it does
// nothing.
//
// Deprecated: This is shardfeed's own plumbing. It keeps working, but programs don't need it.
func (p *Pipeline) Describe(ctx context.Context) error {
	p.describing.Lock()
	defer p.describing.Unlock()
	if p.undescribed == nil {
		return nil
	}
	return p.describeStreams(ctx)
}

// Origin names the file and the row that a sample of a recent batch is, if it is from a stream without
// a transform or packing. Otherwise it returns "".
//
// Deprecated: This is shardfeed's own plumbing. It keeps working, but programs don't need it.
func (p *Pipeline) Origin(sample int) string { return p.reader.Origin(sample) }

// ForeignRows returns what a Streaming.Foreign transform has made for each of some samples, if it isn't
// packed. It returns nil for the other samples, which alone Read takes.
//
// Deprecated: This is shardfeed's own plumbing. It keeps working, but programs don't need it.
func (p *Pipeline) ForeignRows(ctx context.Context, samples []int) ([][]byte, error) {
	return p.reader.OpaqueRows(ctx, samples)
}
