package combinations

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
)

// This file contains the user code of a case: its Config.Transform, and the transforms of its streams.

func isFilteredOut(id int) bool { return hash(id+1)%3 == 0 }

// transform returns a Config.Transform that rejects the bad rows, and then treats the others as kind says.
func (r *trial) transform(kind string) func(context.Context, *batch.Batch) (*batch.Batch, error) {
	return func(_ context.Context, b *batch.Batch) (*batch.Batch, error) {
		var bad []error
		var keep []int // the row of b for each row of the result
		for i, x := range rowsOf(b, r.packed) {
			if x.id > 0 && isBad(x.id, r.BadTransform) {
				bad = append(bad, &batch.SampleError{Sample: b.Samples[i], Err: fmt.Errorf("bad document %d", x.id)})
			}
			if kind != "filter" || !isFilteredOut(x.id) {
				keep = append(keep, i)
			}
			if kind == "repeat" {
				keep = append(keep, i)
			}
		}
		switch {
		case bad != nil || kind == "" || kind == "same":
			return b, errors.Join(bad...)
		case kind == "structs" && r.Nulls:
			docs, err := batch.Scan[doc](b)
			if err != nil {
				return nil, err
			}
			return batch.FromStructs(b.Step, docs)
		case kind == "reverse" || kind == "inplace":
			slices.Reverse(keep[:b.Rows()])
		}
		step, columns := copyRows(b, keep)
		if kind != "inplace" {
			return batch.From(step, columns...)
		}
		for _, c := range columns {
			copy(b.Column(c.Name).Data, c.Data)
			copy(b.Column(c.Name).Offsets, c.Offsets)
		}
		copy(b.Samples, step.Samples)
		return b, nil
	}
}

// copyRows returns the given rows of b. Of the step, it changes only Samples, as the manual tells users to do.
func copyRows(b *batch.Batch, rows []int) (step batch.Step, columns []batch.Column) {
	step = b.Step
	step.Samples = []int{}
	for _, i := range rows {
		step.Samples = append(step.Samples, b.Samples[i])
	}
	for _, f := range b.Layout.Fields() {
		from, to := b.Column(f.Name), batch.Column{Field: f, Rows: len(rows)}
		if f.Ragged() {
			to.Offsets = []int32{0}
		}
		for _, i := range rows {
			if !f.Ragged() {
				to.Data = append(to.Data, from.Data[i*f.RowBytes():][:f.RowBytes()]...)
				continue
			}
			to.Data = append(to.Data, from.Row(i).Data...)
			to.Offsets = append(to.Offsets, to.Offsets[len(to.Offsets)-1]+int32(from.Row(i).Rows))
		}
		columns = append(columns, to)
	}
	return step, columns
}

func streamOmits(kind, id int) bool { return kind >= 3 && id%100%4 == 2 }

// streamTransform stamps the tokens with the pass. Kinds 3 to 5 omit some rows in different ways, and 2 sets no inputs.
func streamTransform(kind int) func(context.Context, pipeline.Rows) ([]batch.Column, error) {
	return func(_ context.Context, rows pipeline.Rows) ([]batch.Column, error) {
		ids, tokens, inputs := []int64{}, [][]int64{}, []int{}
		var bad []error
		for i, id := range batch.Append([]int{}, rows.Column("id")) {
			if streamOmits(kind, id) {
				if kind == 4 {
					bad = append(bad, &batch.SampleError{Sample: rows.Samples[i], Err: errors.New("bad input")})
				} else if kind == 5 {
					bad = append(bad, rows.Skip(i, errors.New("bad input")))
				}
				continue
			}
			d := doc{ID: int64(id), Tokens: batch.Append([]int64{}, rows.Column("input_ids").Row(i))}
			for k := range d.Tokens {
				d.Tokens[k] += int64(perPass * rows.Epoch)
			}
			ids, tokens, inputs = append(ids, d.ID), append(tokens, d.Tokens), append(inputs, i)
		}
		if kind != 2 {
			rows.SetInputs(inputs)
		}
		return []batch.Column{batch.Values("id", ids), batch.Ragged("input_ids", tokens)}, errors.Join(bad...)
	}
}
