package pipeline

import (
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/match"
)

// ownData is the program's Data. Its batches get the position of their steps.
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

// transform runs Config.Transform.
func (p *Pipeline) transform(ctx context.Context, in *batch.Batch) (*batch.Batch, error) {
	step := in.Step
	step.Samples = slices.Clone(in.Samples) // Transform may change them in place
	before := metadataOf(in)
	out, err := p.cfg.Transform(ctx, in)
	if err != nil {
		return nil, err
	}
	if out == in {
		p.cfg.setStep(out, step, "Config.Transform")
		if !slices.Equal(out.Samples, step.Samples) && reflect.DeepEqual(metadataOf(out), before) { // they are still in the old order
			out.Sources, out.Origins, out.Nulls = nil, nil, nil
			inheritMetadata(out, before, step.Samples)
		}
		if err := checkNulls(out, "Config.Transform"); err != nil {
			return nil, err
		}
		return out, nil
	}
	out, err = p.cfg.adoptBatch(out, step, "Config.Transform")
	if err != nil {
		return nil, err
	}
	inheritMetadata(out, before, step.Samples)
	return out, nil
}

// adoptBatch returns a batch of the program's in memory from Alloc, with the position of a step. It takes
// the reference of b.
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
		return nil, fmt.Errorf("pipeline: the batch from %s: %w", from, err)
	}
	if err := checkNulls(b, from); err != nil {
		b.Release()
		return nil, err
	}
	c.setStep(b, step, from)
	return b, nil
}

// checkNulls fails if the program has set Nulls that belong to other rows.
func checkNulls(b *batch.Batch, from string) error {
	for column, nulls := range b.Nulls {
		if nulls != nil && len(nulls) != len(b.Samples) {
			return fmt.Errorf("pipeline: the batch from %s has %d samples, but %d Nulls for column %q: give one for each sample, or use SetNull", from, len(b.Samples), len(nulls), column)
		}
	}
	return nil
}

func (c Config) setStep(b *batch.Batch, step batch.Step, from string) {
	if !b.Place(step) {
		c.Warn(from + " has moved padding among the other rows, so it counts as data: keep the last Padded rows last, or drop them")
	}
}

// rowMetadata is a copy of what a batch says about its rows, besides their values.
type rowMetadata struct {
	Sources []int
	Origins [][]batch.Origin
	Nulls   map[string][]batch.Null
}

func metadataOf(b *batch.Batch) rowMetadata {
	labels := rowMetadata{slices.Clone(b.Sources), slices.Clone(b.Origins), maps.Clone(b.Nulls)}
	for column, nulls := range labels.Nulls {
		labels.Nulls[column] = slices.Clone(nulls)
	}
	return labels
}

// inheritMetadata gives a batch the sources, origins and nulls that its samples have in another, unless it has
// its own. samples are those of the other batch.
func inheritMetadata(out *batch.Batch, in rowMetadata, samples []int) {
	if in.Sources == nil && in.Origins == nil && in.Nulls == nil {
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
