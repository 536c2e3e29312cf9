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

// This file runs user code (Data.Read and Config.Transform), and restores the position and the per-row metadata
// of the batches that it returns.

// Data is a custom dataset for [New] and [Own], with samples numbered from 0. loop.Data is the same interface,
// for programs that train without this package.
type Data interface {
	Len() int
	// Read returns a batch with the samples of the step, such as one from batch.From. Several
	// goroutines call it at once. The pipeline sets the batch's position and padding, and releases
	// it. To mark a sample as bad, Read returns a *batch.SampleError with a number from step.Samples.
	Read(ctx context.Context, step batch.Step) (*batch.Batch, error)
}

// Own wraps custom data as a Dataset, so that it can be split, mixed, packed and so on. The Dataset contains the
// rows that exist when Own is called, and behaves like one local file. name identifies it in errors and cursors.
//
// data.Read must always return the same columns, and all requested samples in order. Open reads the first
// selected row to determine the columns. Resume detects a changed number of rows or tokens, but not changed
// values.
//
// Pack and Bucket read the selected rows at each Open to measure their lengths, and use no cache. The lengths
// must be the same in every epoch. With Pack, a changed length makes its packed row fail with a *batch.SampleError.
// Bucket only warns, and can notice the change only if the measured column is included in the batches. With
// Bucketing.Lengths, nothing is measured or checked.
//
// With Options.SkipBad, a row that fails while its length is measured is treated as empty. Pack drops it, and
// reports it to Options.Skipped with its index in data. Bucket replaces it like any bad sample. Each rank
// measures independently, so the same rows must fail on all ranks. Otherwise, valid rows may be duplicated or
// skipped.
//
// The options Columns, Pad, PadMultiple, MaxLength and SkipBad in Config.Options apply to custom data. Setting
// Matrices or Whole is an error.
//
// Ragged (variable-length) bool columns are lists, as in files. Ragged uint8 columns are byte strings, which are
// neither truncated nor padded. To treat such a column as lists instead, name it in Options.Pad.
//
// The kind of a column of bytes says what the bytes represent, such as text, booleans or images. It comes from the
// first batch's Kinds. When the data is mixed with files, the column has the same kind as in those files instead.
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

// Read calls the program's Read, and takes ownership of its batch.
func (d ownData) Read(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	stepCopy := step
	stepCopy.Samples = slices.Clone(step.Samples) // Read may change them in place
	b, err := d.Data.Read(ctx, stepCopy)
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
	if out == in { // Transform has modified the batch in place
		c.setStep(out, step, "Config.Transform")
		rowsMoved := !slices.Equal(out.Samples, step.Samples)
		metadataIsStale := rowsMoved && reflect.DeepEqual(metadataOf(out), before)
		if metadataIsStale {
			out.Sources, out.Origins, out.Nulls = nil, nil, nil // inheritMetadata fills only nil fields
			inheritMetadata(out, before, step.Samples)
		}
		if err := view.CheckNulls(out, "Config.Transform"); err != nil {
			return nil, err
		}
		return out, nil
	}
	// Transform has returned a new batch. adoptBatch rejects a nil one.
	if out != nil && hasAmbiguousPadding(out, step) {
		c.Warn("Config.Transform returned rows without sample indices for a padded batch, so the last rows are assumed to be padding; " +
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

// hasAmbiguousPadding reports whether step has padding rows that cannot be located in out, because out has
// the same number of rows but not their sample numbers. Traits.Unnumbered marks a batch that was built without them.
func hasAmbiguousPadding(out *batch.Batch, step batch.Step) bool {
	if !out.Traits.Unnumbered || step.Padded <= 0 {
		return false
	}
	return len(out.Samples) == len(step.Samples) && !slices.Equal(out.Samples, step.Samples)
}

// inheritTraits copies traits, which describe how the values were stored, from the input of a transform to its
// output. It copies the file format for the batch as a whole, and the time unit and encodings of each unchanged column.
func inheritTraits(out, in *batch.Batch) {
	if out.Traits.Units != nil { // the output already has traits of its own
		return
	}
	if !out.Traits.FromStructs {
		out.Traits.Format = in.Traits.CombinedFormat()
	}
	hasColumnTraits := len(in.Traits.Units)+len(in.Traits.Encodings) > 0
	hasData := in.Slab != nil // without the input's memory, the columns cannot be compared
	if !hasColumnTraits || !hasData {
		return
	}
	inherited := traits.New()
	inherited.Unnumbered = out.Traits.Unnumbered
	inherited.Format = out.Traits.Format
	for _, f := range in.Layout.Fields() {
		unit := in.Traits.Units[f.Name]
		// WithFormat(Unknown) removes the column's own file format, so that the format of the batch applies.
		encodings := in.Traits.Encodings[f.Name].WithFormat(traits.Unknown)
		if unit == 0 && encodings == nil {
			continue
		}
		sameField := slices.ContainsFunc(out.Layout.Fields(), f.Equal)
		if sameField && bytes.Equal(out.Column(f.Name).Data, in.Column(f.Name).Data) {
			inherited.Add(f.Name, unit, encodings)
		}
	}
	if len(inherited.Units)+len(inherited.Encodings) > 0 {
		out.Traits = inherited
	}
}

// adoptBatch takes ownership of a batch created by user code. The result is in memory from Alloc, and has the
// epoch, index and padding of the step. from names the user code in errors.
func (c Config) adoptBatch(b *batch.Batch, step batch.Step, from string) (*batch.Batch, error) {
	if b == nil {
		return nil, fmt.Errorf("pipeline: %s returned no batch and no error", from)
	}
	destination := c.Alloc
	if destination == batch.Heap { // no special memory is required
		destination = nil // tells Move that the batch may stay where the program put it
	}
	b, err := b.Move(destination) // this also copies a batch that user code returns for several steps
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

// setStep gives a batch the epoch, index and padding of a step. It warns if the padding rows cannot be located.
func (c Config) setStep(b *batch.Batch, step batch.Step, from string) {
	paddingLocated := b.Place(step)
	switch {
	case paddingLocated:
		return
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

// metadataOf copies the row metadata of b, so that it survives changes to b.
func metadataOf(b *batch.Batch) rowMetadata {
	metadata := rowMetadata{slices.Clone(b.Sources), slices.Clone(b.Origins), maps.Clone(b.Nulls)}
	for column, nulls := range metadata.Nulls {
		metadata.Nulls[column] = slices.Clone(nulls)
	}
	return metadata
}

// inheritMetadata gives each row of out the source, origins and nulls that its sample had before user code
// changed the batch. samples lists the original samples. Metadata that user code has set is not overwritten.
func inheritMetadata(out *batch.Batch, in rowMetadata, samples []int) {
	hasMetadata := in.Sources != nil || in.Origins != nil || in.Nulls != nil
	if !hasMetadata || out.Traits.Unnumbered {
		return
	}
	// Find the original position of each row of out, or -1. If the samples [5, 6, 7] became [7, 5], that is [2, 0].
	originalRows := match.Rows(out.Samples, samples)
	for i, row := range originalRows {
		if row >= 0 {
			continue
		}
		if len(originalRows) != len(samples) {
			return // the row cannot be traced, so inherit nothing
		}
		originalRows[i] = i // unknown sample number, but the same row count: assume that the row has not moved
	}
	if out.Sources == nil && len(in.Sources) == len(samples) {
		out.Sources = pick(in.Sources, originalRows)
	}
	if out.Origins == nil && len(in.Origins) == len(samples) {
		out.Origins = pick(in.Origins, originalRows)
	}
	if out.Nulls == nil && in.Nulls != nil {
		out.Nulls = map[string][]batch.Null{}
		for column, nulls := range in.Nulls {
			out.Nulls[column] = pick(nulls, originalRows)
		}
	}
}

// pick returns values[row] for each of rows.
func pick[T any](values []T, rows []int) []T {
	picked := make([]T, len(rows))
	for i, row := range rows {
		picked[i] = values[row]
	}
	return picked
}
