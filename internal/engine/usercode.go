package engine

import (
	"context"
	"fmt"
	"reflect"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine/view"
)

// This file handles the batches that user code returns, from Config.Transform or from Data.Read. User code may
// drop, repeat or reorder rows, and may build a new batch. The result must still have its position (a batch.Step: the
// epoch, the index and the number of padding rows), and each row must keep its metadata, such as its source.

// applyTransform calls c.Transform on a batch, and copies the input's epoch, index and per-row metadata to the
// result.
func (c *Config) applyTransform(ctx context.Context, in *batch.Batch) (*batch.Batch, error) {
	// Copy what is needed later, because Transform may change the batch in place.
	step := in.Step
	step.Samples = slices.Clone(in.Samples)
	metadata := cloneMetadata(in)
	out, err := c.Transform(ctx, in)
	if err != nil {
		return nil, err
	}
	if out == in {
		return c.restoreMetadata(out, step, metadata)
	}
	// Transform has returned a new batch, or nil, which adoptBatch rejects below.
	if out != nil && hasAmbiguousPadding(out, step) {
		c.Warn("Config.Transform returned a batch without sample indices, " +
			"so if it reordered the rows, the wrong rows will be treated as padding; " +
			"pass the input batch's Step to batch.FromStructs, with Step.Samples in the same order as the rows")
	}
	out, err = c.adoptBatch(out, step, "Config.Transform")
	if err != nil {
		return nil, err
	}
	inheritMetadata(out, metadata, step.Samples)
	inheritTraits(out, in)   // such as the units and encodings of columns
	out.Dropped = in.Dropped // the bad samples that Config.DropBad has omitted
	dropStaleSourceFormats(out, metadata, step.Samples)
	return out, nil
}

// restoreMetadata restores the position and per-row metadata of b after Config.Transform has modified the batch in
// place. step and metadata are the values from before the transform.
func (c *Config) restoreMetadata(b *batch.Batch, step batch.Step, metadata rowMetadata) (*batch.Batch, error) {
	if err := c.setStep(b, step, "Config.Transform"); err != nil {
		return nil, err
	}
	rowsMoved := !slices.Equal(b.Samples, step.Samples)
	if rowsMoved && reflect.DeepEqual(cloneMetadata(b), metadata) { // Transform has moved rows, but not their metadata
		b.Sources, b.Origins, b.Nulls = nil, nil, nil // inheritMetadata fills only nil fields
		inheritMetadata(b, metadata, step.Samples)
	}
	dropStaleSourceFormats(b, metadata, step.Samples)
	if err := view.CheckNulls(b, "Config.Transform"); err != nil {
		return nil, err
	}
	return b, nil
}

// hasAmbiguousPadding reports whether the padding rows of step cannot be identified in a transform's output. This
// happens if out has the same number of rows but no sample indices, since the rows may have been reordered.
func hasAmbiguousPadding(out *batch.Batch, step batch.Step) bool {
	// If batch.FromStructs gets no sample numbers, it fills Samples with the placeholders 0, 1, 2 and so on.
	hasPlaceholders := out.Traits.Unnumbered
	if !hasPlaceholders || step.Padded <= 0 {
		return false
	}
	return len(out.Samples) == len(step.Samples) && !slices.Equal(out.Samples, step.Samples)
}

// adoptBatch takes ownership of a batch returned by user code. It moves the batch to memory from c.Alloc if
// necessary, and sets its epoch, index and padding from step. funcName identifies the user's function in messages.
func (c Config) adoptBatch(b *batch.Batch, step batch.Step, funcName string) (*batch.Batch, error) {
	if b == nil {
		return nil, fmt.Errorf("pipeline: %s returned no batch and no error", funcName)
	}
	destination := c.Alloc
	if destination == batch.Heap { // no special memory is required
		destination = nil // tells Move that the batch may stay where the program put it
	}
	// Move copies the batch if it is in the wrong memory, or if user code still holds a reference to it.
	b, err := b.Move(destination)
	if err != nil {
		return nil, fmt.Errorf("pipeline: cannot use the batch from %s: %w", funcName, err)
	}
	if err := view.CheckNulls(b, funcName); err != nil {
		b.Release()
		return nil, err
	}
	if err := c.setStep(b, step, funcName); err != nil {
		b.Release()
		return nil, err
	}
	return b, nil
}

// setStep sets b's epoch, index and padding from step. It returns an error if padding rows would count as data, and logs
// a warning if they might. Both name funcName, the user function that returned b.
func (c Config) setStep(b *batch.Batch, step batch.Step, funcName string) error {
	if b.Place(step) {
		return nil
	}
	if !b.Traits.Unnumbered {
		return fmt.Errorf("pipeline: %s moved padding rows away from the end of the batch, so they would be treated as data; "+
			"keep the padding rows (see Step.Padded) at the end, or drop them", funcName)
	}
	// The function may have dropped the padding.
	c.Warn(fmt.Sprintf("%s changed the number of rows without providing their sample indices, "+
		"so padding may be treated as data; pass batch.FromStructs a Step with matching Samples", funcName))
	return nil
}
