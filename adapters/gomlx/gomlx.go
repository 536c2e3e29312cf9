// Package gomlx supplies GoMLX with batches from a shardfeed pipeline or loader. Its only type, [Dataset], implements
// GoMLX's train.Dataset interface.
package gomlx

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/gomlx/compute/dtypes"
	"github.com/gomlx/compute/shapes"
	"github.com/gomlx/gomlx/core/tensors"
	"github.com/gomlx/gomlx/ml/train"

	"github.com/shardfeed/shardfeed/batch"
)

// Dataset adapts a pipeline or a loader to GoMLX's train.Dataset interface.
//
// GoMLX recompiles the model for each new batch shape, and by default fails after 32 shapes. To limit
// their number, set DropLast in pipeline.Config or in the loader's plan. If rows are padded, also set
// Options.PadMultiple.
//
// A batch without rows, which Config.DropBad or a Transform can produce, is skipped.
type Dataset struct {
	// Context stops the iteration when it is canceled. nil means context.Background.
	Context context.Context
	// Epoch yields the batches of an epoch. Set it to the Epoch method of a pipeline.Pipeline or a loader.Loader.
	Epoch func(ctx context.Context, iterEpoch, skip int) iter.Seq2[*batch.Batch, error]
	// Inputs and Labels are the names of the columns for the model and for the loss.
	// Trainer.Eval computes the loss too, so its Dataset needs the same Labels, LabelAxis, Mask and MaskAxes.
	Inputs, Labels []string
	// LabelAxis appends an axis of length 1 to the first column in Labels. GoMLX's losses require this for scalar
	// labels, such as class indices: a batch of n labels must have the shape [n, 1].
	LabelAxis bool
	// Mask appends a boolean label that is false for padding rows, which exist only to give all ranks
	// the same number of rows (see batch.Step.Padded). GoMLX's losses ignore these rows if the mask has
	// the shape that they expect (see MaskAxes). The mask covers whole rows, not padding tokens.
	//
	// A batch that contains only padding is skipped, because its accuracy would be NaN. That rank then
	// has fewer batches than the others, so save the cursor of rank 0.
	//
	// GoMLX's metrics weight each batch by its total number of rows, so evaluate with sampler.Uneven.
	// Its binary accuracy metrics do not support masks, so do not set Mask when you use them.
	Mask bool
	// MaskAxes is the number of axes of the mask, which are the first axes of the first label.
	// 0 means all but the last, and at least one. GoMLX's losses differ in what they need:
	//
	//   - the categorical cross-entropies: 0;
	//   - MeanSquaredError: 1;
	//   - the binary cross-entropies, MeanAbsoluteError, and the Huber and adaptive power losses:
	//     all axes, so 2 for a label of the shape [n, 1].
	MaskAxes int
	// Endless makes Iter continue into the next epoch, and each call to Iter resume where the previous one stopped.
	// Set it for Loop.RunSteps, but not for Loop.RunEpochs or Trainer.Eval, which would never return.
	Endless bool
	// Next is the epoch that the next call to Iter reads, and Skip is the number of batches that it
	// skips. To resume, set them to the epoch and step that the Resume method of a pipeline or a sampler
	// returns. Without Endless, Iter adds 1 to Next, and sets Skip to 0.
	Next, Skip int

	last *batch.Step
}

// Name implements train.Dataset.
func (*Dataset) Name() string { return "shardfeed" }

// Last returns the step of the last batch that Iter has yielded. ok is false before the first.
// In a hook such as train.EveryNSteps, and after the loop, the model has been trained on that batch,
// unless another train.Dataset reads ahead from this one. Save the cursor with the model:
// Cursor(step) of a pipeline, or CursorAfter(step) of a sampler.
func (d *Dataset) Last() (step batch.Step, ok bool) {
	if d.last == nil {
		return batch.Step{}, false
	}
	return *d.last, true
}

// Iter yields the batches of the next epoch. If Endless is set, it continues through all later epochs.
func (d *Dataset) Iter() iter.Seq2[train.Batch, error] {
	if d.Endless {
		return d.iterEndless
	}
	batches := d.iterEpoch(d.Next, d.Skip, func() {})
	d.Next++
	d.Skip = 0
	return batches
}

// iterEndless yields batches from one epoch after another, and updates d.Next and d.Skip to point to the next batch.
func (d *Dataset) iterEndless(yield func(train.Batch, error) bool) {
	for {
		empty := d.Skip == 0
		for b, err := range d.iterEpoch(d.Next, d.Skip, func() { d.Skip++ }) {
			empty = false
			if !yield(b, err) || err != nil {
				return
			}
		}
		if empty {
			yield(train.Batch{}, fmt.Errorf("gomlx: epoch %d has no batches: "+
				"the dataset is empty or has too few samples for one step, or all its rows were dropped", d.Next))
			return
		}
		d.Next++
		d.Skip = 0
	}
}

// iterEpoch yields the batches of an epoch, omitting the first skip batches, and stops after yielding an error. It
// calls advance before yielding each batch, and also for each batch that it drops for lack of usable rows.
func (d *Dataset) iterEpoch(epoch, skip int, advance func()) iter.Seq2[train.Batch, error] {
	ctx := d.Context
	if ctx == nil {
		ctx = context.Background()
	}
	return func(yield func(train.Batch, error) bool) {
		if err := d.check(epoch, skip); err != nil {
			yield(train.Batch{}, err)
			return
		}
		for b, err := range d.Epoch(ctx, epoch, skip) {
			if err == nil && d.shouldSkip(b) {
				advance()
				continue
			}
			var out train.Batch
			if err == nil {
				out, err = d.convert(b)
			}
			if err == nil {
				step := b.Step
				step.Samples, step.Groups = slices.Clone(step.Samples), slices.Clone(step.Groups)
				d.last = &step
				advance()
			}
			if !yield(out, err) || err != nil {
				return
			}
		}
	}
}

// shouldSkip reports whether b has no rows that GoMLX could train on.
func (d *Dataset) shouldSkip(b *batch.Batch) bool {
	if d.Mask {
		return b.Padded == b.Layout.Rows()
	}
	return b.Layout.Rows() == 0
}

func (d *Dataset) check(epoch, skip int) error {
	switch {
	case d.Epoch == nil:
		return errors.New("gomlx: Dataset.Epoch is nil; set it to the Epoch method of a pipeline or a loader")
	case skip < 0:
		return fmt.Errorf("gomlx: invalid Dataset.Skip %d in epoch %d: must not be negative", skip, epoch)
	case len(d.Labels) == 0 && (d.Mask || d.LabelAxis):
		return errors.New("gomlx: Dataset.Mask and Dataset.LabelAxis require at least one column in Dataset.Labels")
	case d.MaskAxes != 0 && !d.Mask:
		return errors.New("gomlx: Dataset.MaskAxes requires Dataset.Mask")
	}
	return nil
}

// convert copies the input and label columns of b into new tensors, and appends the padding mask if d.Mask is set.
// GoMLX is responsible for freeing the tensors.
func (d *Dataset) convert(b *batch.Batch) (train.Batch, error) {
	var all []*tensors.Tensor
	for i, name := range slices.Concat(d.Inputs, d.Labels) {
		t, err := copyColumn(b, name, d.LabelAxis && i == len(d.Inputs))
		if err != nil {
			return train.Batch{}, errors.Join(err, train.Batch{Inputs: all}.Finalize())
		}
		all = append(all, t)
	}
	out := train.Batch{Inputs: slices.Clip(all[:len(d.Inputs)]), Labels: all[len(d.Inputs):]}
	if !d.Mask {
		return out, nil
	}
	label := out.Labels[0].Shape().Dimensions
	axes := cmp.Or(d.MaskAxes, max(1, len(label)-1))
	if axes < 1 || axes > len(label) {
		err := fmt.Errorf("gomlx: invalid Dataset.MaskAxes %d for label %s with shape %v: must be between 0 and %d",
			axes, d.Labels[0], label, len(label))
		return train.Batch{}, errors.Join(err, out.Finalize())
	}
	out.Labels = append(out.Labels, newPaddingMask(label[:axes], b.Padded))
	return out, nil
}

// newPaddingMask returns a boolean tensor with the given dimensions. It is false in the last paddedRows rows, and
// true elsewhere.
func newPaddingMask(dimensions []int, paddedRows int) *tensors.Tensor {
	shape := shapes.Make(dtypes.Bool, dimensions...)
	values := make([]bool, shape.Size())
	perRow := len(values) / dimensions[0]
	for i := range (dimensions[0] - paddedRows) * perRow {
		values[i] = true
	}
	return tensors.FromFlatDataAndDimensions(values, shape.Dimensions...)
}

var types = map[batch.Type]dtypes.DType{
	batch.Int8: dtypes.Int8, batch.Int16: dtypes.Int16, batch.Int32: dtypes.Int32, batch.Int64: dtypes.Int64,
	batch.Uint8: dtypes.Uint8, batch.Uint16: dtypes.Uint16, batch.Uint32: dtypes.Uint32, batch.Uint64: dtypes.Uint64,
	batch.Float16: dtypes.Float16, batch.Float32: dtypes.Float32, batch.Float64: dtypes.Float64,
	batch.BFloat16: dtypes.BFloat16,
}

// copyColumn copies the named column of b into a new tensor. If addAxis is true, the tensor gets a trailing axis of
// length 1.
func copyColumn(b *batch.Batch, name string, addAxis bool) (*tensors.Tensor, error) {
	fields := b.Layout.Fields()
	if !slices.ContainsFunc(fields, func(f batch.Field) bool { return f.Name == name }) {
		return nil, fmt.Errorf("gomlx: column %q not found; the available columns are %v", name, fields)
	}
	if b.Slab == nil && b.Addr != 0 {
		return nil, fmt.Errorf("gomlx: column %s is in device memory; "+
			"read batches directly from a pipeline or a loader, without a pinned.Feeder", name)
	}
	c := b.Column(name)
	if c.Offsets != nil {
		return nil, fmt.Errorf("gomlx: rows of column %s have different lengths; "+
			"set Options.Pad and Options.PadMultiple in the pipeline's Config to pad them", name)
	}
	dimensions := append([]int{c.Rows}, c.Shape...)
	if addAxis {
		dimensions = append(dimensions, 1)
	}
	t, err := tensors.FromRaw(nil, 0, shapes.Make(types[c.Type], dimensions...), c.Data)
	if err != nil {
		return nil, fmt.Errorf("gomlx: failed to convert column %s to a tensor: %w", name, err)
	}
	return t, nil
}
