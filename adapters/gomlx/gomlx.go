// Package gomlx feeds GoMLX from a pipeline or a loader. Its one type, [Dataset], is a
// train.Dataset.
package gomlx

import (
	"context"
	"fmt"
	"iter"

	"github.com/gomlx/compute/dtypes"
	"github.com/gomlx/compute/shapes"
	"github.com/gomlx/gomlx/core/tensors"
	"github.com/gomlx/gomlx/ml/train"

	"github.com/shardfeed/shardfeed/batch"
)

// Dataset is a train.Dataset. GoMLX compiles the model again for each new shape,
// so set DropLast in pipeline.Config, or in the loader's plan.
type Dataset struct {
	// Context ends the iteration. nil means context.Background.
	Context context.Context
	// Epoch yields the batches of an epoch: pass the method Epoch of a
	// pipeline.Pipeline or a loader.Loader.
	Epoch func(ctx context.Context, epoch, skip int) iter.Seq2[*batch.Batch, error]
	// Inputs and Labels are the names of the columns for the model and for the loss.
	Inputs, Labels []string
	// Next is the epoch of the next call of Iter, which adds 1.
	Next int
}

// Name implements train.Dataset.
func (*Dataset) Name() string { return "shardfeed" }

// Iter yields the batches of the next epoch.
func (d *Dataset) Iter() iter.Seq2[train.Batch, error] {
	ctx, epoch := d.Context, d.Next
	if ctx == nil {
		ctx = context.Background()
	}
	d.Next++
	return func(yield func(train.Batch, error) bool) {
		for b, err := range d.Epoch(ctx, epoch, 0) {
			var out train.Batch
			if err == nil {
				out.Inputs, err = copies(b, d.Inputs)
			}
			if err == nil {
				out.Labels, err = copies(b, d.Labels)
			}
			if !yield(out, err) || err != nil {
				return
			}
		}
	}
}

var types = map[batch.Type]dtypes.DType{
	batch.Int8: dtypes.Int8, batch.Int16: dtypes.Int16, batch.Int32: dtypes.Int32, batch.Int64: dtypes.Int64,
	batch.Uint8: dtypes.Uint8, batch.Uint16: dtypes.Uint16, batch.Uint32: dtypes.Uint32, batch.Uint64: dtypes.Uint64,
	batch.Float16: dtypes.Float16, batch.Float32: dtypes.Float32, batch.Float64: dtypes.Float64,
	batch.BFloat16: dtypes.BFloat16,
}

// copies copies columns to tensors, which GoMLX frees.
func copies(b *batch.Batch, names []string) (all []*tensors.Tensor, err error) {
	for _, name := range names {
		c := b.Column(name)
		if c.Offsets != nil {
			return nil, fmt.Errorf("gomlx: rows of column %s have different lengths: pad them", name)
		}
		t, err := tensors.FromRaw(nil, 0, shapes.Make(types[c.Type], append([]int{c.Rows}, c.Shape...)...), c.Data)
		if err != nil {
			return nil, fmt.Errorf("gomlx: column %s: %w", name, err)
		}
		all = append(all, t)
	}
	return all, nil
}
