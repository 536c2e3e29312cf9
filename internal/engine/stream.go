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

// Streaming mirrors pipeline.Streaming, which documents the fields that both have.
type Streaming struct {
	Options storage.Options

	Transform func(ctx context.Context, rows Rows) ([]batch.Column, error)
	Name      string

	Length int

	Lanes  int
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

// Stream implements pipeline.Stream.
func Stream(path string, s Streaming) Dataset {
	return Dataset{open: func(common openOptions, use view.ReadMode) (*view.Set, error) {
		if err := s.validate(); err != nil {
			return nil, err
		}
		cfg := s.config(path, common)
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
func (s Streaming) config(path string, defaults openOptions) stream.Config {
	opts := withDefaults(s.Options, defaults)
	cfg := stream.Config{Path: path, Options: opts, Lanes: s.Lanes, Window: s.Window}
	if s.Transform == nil {
		return cfg
	}
	cfg.Foreign = s.Foreign
	cfg.Name = cmp.Or(s.Name, FuncName(s.Transform))
	cfg.Transform = func(ctx context.Context, c *stream.TransformBatch) ([]batch.Column, error) {
		return s.Transform(ctx, newRows(c))
	}
	return cfg
}

// FuncName returns the name of a function, which is the default of Streaming.Name.
func FuncName(function any) string {
	return runtime.FuncForPC(reflect.ValueOf(function).Pointer()).Name()
}

// Rows implements pipeline.Rows.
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

// Text implements pipeline.Rows.Text.
func (r Rows) Text(column string, i int) string { return string(r.Column(column).Row(i).Data) }

// Seed implements pipeline.Rows.Seed.
func (r Rows) Seed(i int) uint64 { return r.input.Seed(i) }

// Rand implements pipeline.Rows.Rand.
func (r Rows) Rand(i int) *rand.Rand { return sampler.Rand(r.Seed(i), 0, 0) }

// Origin implements pipeline.Rows.Origin.
func (r Rows) Origin(i int) (file string, row int) { return r.input.Origin(i) }

// Skip implements pipeline.Rows.Skip.
func (r Rows) Skip(i int, why error) error { return r.input.Skip(i, why) }

// SetInputs implements pipeline.Rows.SetInputs.
func (r Rows) SetInputs(inputs []int) { r.input.SetInputs(inputs) }

// IsTrial reports whether the call serves only to discover the transform's output columns. Later calls get the same
// rows again, so a trial must not affect a stateful transform.
func (r Rows) IsTrial() bool { return r.input.IsTrial }

// LateValues returns each row's values in the columns that the stream's first rows lack. It may return nil if there are
// none. Only a Streaming.Foreign transform receives such values.
func (r Rows) LateValues() [][]storage.LateValue { return r.input.Late }

// LeaveOut reports a column of arrays that the transform has omitted from its result because Pack would not
// pack it. The pipeline can then warn that the column is missing.
func (r Rows) LeaveOut(column string) { r.input.OmitColumn(column) }

// Head returns a Dataset with the first rows of the stream's files. It has the same columns as r, and is valid
// until the pipeline is closed.
func (r Rows) Head() Dataset {
	return Dataset{open: func(openOptions, view.ReadMode) (*view.Set, error) { return view.Head(r.input.Stream()), nil }}
}

// HasStreams reports whether the data is a [Stream], or a mixture with one.
func (p *Pipeline) HasStreams() bool { return p.set.HasStreams() }

// Endless implements pipeline.Pipeline.Endless.
func (p *Pipeline) Endless() bool { return p.set.Endless() }

// Origin describes the file and row that a sample of a recent batch comes from. It returns "" unless the sample
// is from a stream without a transform or packing.
func (p *Pipeline) Origin(sample int) string { return p.reader.Origin(sample) }

// ForeignRows returns, for each sample, the row that an unpacked Streaming.Foreign transform has produced. Do not
// pass such samples to Read. A sample from any other kind of source has a nil entry, and is read with Read.
func (p *Pipeline) ForeignRows(ctx context.Context, samples []int) ([][]byte, error) {
	return p.reader.OpaqueRows(ctx, samples)
}
