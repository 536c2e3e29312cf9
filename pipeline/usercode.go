package pipeline

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/rows/match"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/pipeline/internal/orderedopen"
	"github.com/shardfeed/shardfeed/pipeline/internal/view"
	"github.com/shardfeed/shardfeed/shards"
)

// Data is a set of samples, numbered from 0: the program's own data for [New] and [Own]. loop.Data is the
// same interface, for programs that train without this package.
type Data interface {
	Len() int
	// Read returns a batch with the samples of the step, such as one from batch.From. Several
	// goroutines call it at once. The pipeline sets the batch's position and padding, and releases
	// it. To mark a sample as bad, Read returns a *batch.SampleError with a number from step.Samples.
	Read(ctx context.Context, step batch.Step) (*batch.Batch, error)
}

// Own returns the rows that the program's own data has now, for all operations of a Dataset. They behave like
// one local file. name stands for them in errors and in saved positions.
//
// Every batch of data must have the same columns, and all samples of its step in their order. Open reads the
// first selected row to find the columns. A resume notices other numbers of rows or tokens, but not other values.
//
// Pack and Bucket read the selected rows at each Open to find their lengths, and use no cache. The lengths
// must be the same in every epoch. If one changes, its packed row fails with a *batch.SampleError, and Bucket
// warns if the batches have the measured column. With Bucketing.Lengths, nothing is measured or checked.
//
// With Options.SkipBad, a row that is bad when it is measured counts as empty. Pack leaves it out, and passes
// it to Options.Skipped with its number in data. Bucket replaces it like any bad sample. Each rank plans by
// itself, so such a row must be bad on all ranks. Otherwise other rows come twice or never.
//
// Of Config.Options, Columns, Pad, PadMultiple, MaxLength and SkipBad apply to it, and Matrices and Whole are refused.
//
// Ragged rows of bool are lists, as in files. Ragged rows of uint8 are bytes, which are neither cut nor padded,
// unless Options.Pad names their column: then they are lists too. Bytes count as text, booleans or images if
// they are mixed with files in which that column has those. Otherwise they keep the Kinds of the first batch.
//
// If data is a *shards.Table, such as one from records.Open, it keeps its class names and categories, and its images
// are decoded like those of files. Pass Options.Fill and Types when you open the table: if those of the Config ask
// for other values, Open returns an error.
func Own(name string, data Data) Dataset {
	rows := data.Len()
	return Dataset{open: func(opts shards.Options, use view.Use) (*view.Set, error) {
		return view.OpenOwn(name, data, rows, orderedopen.Hooks(opts), use)
	}}
}

// ownData wraps the program's Data, and gives each of its batches the position of its step.
type ownData struct {
	Data
	cfg Config
}

func (d ownData) Read(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	given := step
	given.Samples = slices.Clone(step.Samples) // Read may change them in place
	b, err := d.Data.Read(ctx, given)
	if err != nil {
		return nil, err
	}
	return d.cfg.adoptBatch(b, step, "Data.Read")
}

// transform runs Config.Transform, and gives its result the position and the row metadata of in.
func (c *Config) transform(ctx context.Context, in *batch.Batch) (*batch.Batch, error) {
	step := in.Step
	step.Samples = slices.Clone(in.Samples) // Transform may change them in place
	before := metadataOf(in)
	out, err := c.Transform(ctx, in)
	if err != nil {
		return nil, err
	}
	if out == in {
		c.setStep(out, step, "Config.Transform")
		if !slices.Equal(out.Samples, step.Samples) && reflect.DeepEqual(metadataOf(out), before) { // Transform has moved the rows, but not their metadata
			out.Sources, out.Origins, out.Nulls = nil, nil, nil
			inheritMetadata(out, before, step.Samples)
		}
		if err := view.CheckNulls(out, "Config.Transform"); err != nil {
			return nil, err
		}
		return out, nil
	}
	if out != nil && out.Traits.Unnumbered && step.Padded > 0 && len(out.Samples) == len(step.Samples) && !slices.Equal(out.Samples, step.Samples) {
		c.Warn("Config.Transform returned rows without sample indices, so the last rows are assumed to be padding; " +
			"pass the batch's Step to batch.FromStructs, and reorder Step.Samples together with the rows")
	}
	out, err = c.adoptBatch(out, step, "Config.Transform")
	if err != nil {
		return nil, err
	}
	inheritMetadata(out, before, step.Samples)
	inheritTraits(out, in)
	out.Dropped = in.Dropped
	return out, nil
}

// inheritTraits gives the output of a transform the format of its input, and gives the columns that it has left
// unchanged their units and encodings.
func inheritTraits(out, in *batch.Batch) {
	if out.Traits.Units != nil {
		return
	}
	if !out.Traits.FromStructs {
		out.Traits.Format = in.Traits.CombinedFormat()
	}
	if len(in.Traits.Units)+len(in.Traits.Encodings) == 0 || in.Slab == nil {
		return
	}
	kept := traits.New()
	kept.Unnumbered, kept.Format = out.Traits.Unnumbered, out.Traits.Format
	for _, f := range in.Layout.Fields() {
		unit, encodings := in.Traits.Units[f.Name], in.Traits.Encodings[f.Name].WithFormat(traits.Unknown)
		if (unit != 0 || encodings != nil) && slices.ContainsFunc(out.Layout.Fields(), f.Equal) && bytes.Equal(out.Column(f.Name).Data, in.Column(f.Name).Data) {
			kept.Add(f.Name, unit, encodings)
		}
	}
	if len(kept.Units)+len(kept.Encodings) > 0 {
		out.Traits = kept
	}
}

// adoptBatch takes over a batch that the program's code has made, and its reference. The result is in
// memory from Alloc, and has the epoch, index and padding of the step. from names that code in errors.
func (c Config) adoptBatch(b *batch.Batch, step batch.Step, from string) (*batch.Batch, error) {
	if b == nil {
		return nil, fmt.Errorf("pipeline: %s returned no batch and no error", from)
	}
	alloc := c.Alloc
	if alloc == batch.Heap { // the program may have chosen better memory
		alloc = nil
	}
	b, err := b.Move(alloc) // this also copies a batch that serves several steps
	if err != nil {
		return nil, fmt.Errorf("pipeline: cannot use the batch from %s: %w", from, err)
	}
	if err := view.CheckNulls(b, from); err != nil {
		b.Release()
		return nil, err
	}
	c.setStep(b, step, from)
	return b, nil
}

// setStep gives a batch the epoch, index and padding of a step.
func (c Config) setStep(b *batch.Batch, step batch.Step, from string) {
	switch ok := b.Place(step); {
	case ok:
	case b.Traits.Unnumbered:
		c.Warn(fmt.Sprintf("%s changed the number of rows without providing their sample indices, "+
			"so padding may be treated as data; pass batch.FromStructs a Step with matching Samples", from))
	default:
		c.Warn(fmt.Sprintf("%s moved padding rows away from the end of the batch, so they are treated as data; "+
			"keep the padding rows (see Step.Padded) at the end, or drop them", from))
	}
}

// rowMetadata is a copy of what a batch says about its rows, besides their values.
type rowMetadata struct {
	Sources []int
	Origins [][]batch.Origin
	Nulls   map[string][]batch.Null
}

func metadataOf(b *batch.Batch) rowMetadata {
	metadata := rowMetadata{slices.Clone(b.Sources), slices.Clone(b.Origins), maps.Clone(b.Nulls)}
	for column, nulls := range metadata.Nulls {
		metadata.Nulls[column] = slices.Clone(nulls)
	}
	return metadata
}

// inheritMetadata gives each row of out the source, origins and nulls that its sample had before the
// program changed the batch. samples are the samples at that time. What the program has set stays.
func inheritMetadata(out *batch.Batch, in rowMetadata, samples []int) {
	if in.Sources == nil && in.Origins == nil && in.Nulls == nil || out.Traits.Unnumbered {
		return
	}
	rows := match.Rows(out.Samples, samples)
	for i, row := range rows {
		if row >= 0 {
			continue
		}
		if len(rows) != len(samples) {
			return
		}
		rows[i] = i // the program has numbered the same rows anew
	}
	if out.Sources == nil && len(in.Sources) == len(samples) {
		out.Sources = pick(in.Sources, rows)
	}
	if out.Origins == nil && len(in.Origins) == len(samples) {
		out.Origins = pick(in.Origins, rows)
	}
	if out.Nulls == nil && in.Nulls != nil {
		out.Nulls = map[string][]batch.Null{}
		for column, nulls := range in.Nulls {
			out.Nulls[column] = pick(nulls, rows)
		}
	}
}

func pick[T any](values []T, rows []int) []T {
	picked := make([]T, len(rows))
	for i, row := range rows {
		picked[i] = values[row]
	}
	return picked
}
