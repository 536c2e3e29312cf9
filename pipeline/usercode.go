package pipeline

import (
	"context"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
)

// ownData is the program's Data. Its batches get the position of their steps.
type ownData struct {
	Data
	alloc batch.Allocator
}

func (d ownData) Read(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	b, err := d.Data.Read(ctx, step)
	if err != nil {
		return nil, err
	}
	return placed(b, step, d.alloc, "Data.Read")
}

// transform runs Config.Transform.
func (p *Pipeline) transform(ctx context.Context, in *batch.Batch) (*batch.Batch, error) {
	step := in.Step
	step.Samples = slices.Clone(in.Samples) // Transform may change them in place
	out, err := p.cfg.Transform(ctx, in)
	if err != nil {
		return nil, err
	}
	if out == in {
		out.Place(step)
		return out, nil
	}
	out, err = placed(out, step, p.cfg.Alloc, "Config.Transform")
	if err != nil {
		return nil, err
	}
	inherit(out, in, step.Samples)
	return out, nil
}

// placed returns a batch of the program's in memory from alloc, with the position of a step. It takes
// the reference of b.
func placed(b *batch.Batch, step batch.Step, alloc batch.Allocator, from string) (*batch.Batch, error) {
	if b == nil {
		return nil, fmt.Errorf("pipeline: %s returned no batch and no error", from)
	}
	if alloc == batch.Heap { // the program may have chosen better memory
		alloc = nil
	}
	b, err := b.Move(alloc) // this also copies a batch that serves several steps
	if err != nil {
		return nil, fmt.Errorf("pipeline: the batch from %s: %w", from, err)
	}
	b.Place(step)
	return b, nil
}

// inherit gives a new batch the sources and nulls that its samples have in another, unless it has its
// own. samples are those of the other batch.
func inherit(out, in *batch.Batch, samples []int) {
	if in.Sources == nil && in.Nulls == nil {
		return
	}
	rowOf := map[int]int{}
	for row, sample := range samples {
		rowOf[sample] = row
	}
	rows := make([]int, len(out.Samples))
	for i, sample := range out.Samples {
		row, ok := rowOf[sample]
		if !ok && len(rows) != len(samples) {
			return
		}
		rows[i] = row
		if !ok { // the program has numbered the same rows anew
			rows[i] = i
		}
	}
	if out.Sources == nil && len(in.Sources) == len(samples) {
		out.Sources = pick(in.Sources, rows)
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
