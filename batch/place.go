package batch

import (
	"slices"

	"github.com/shardfeed/shardfeed/internal/rows/match"
)

// Place copies the epoch, index and padding count from step to b, which was read for that step.
// Pipelines and trainer/loop call it on the batches that user code returns.
//
// User code may have dropped, repeated or reordered the step's samples, so Place works out which of
// b's rows are padding (see Step.Padded). It returns false if it cannot mark the padding, which then
// counts as real data. This happens in two cases:
//
//   - The padding rows are no longer at the end of the batch.
//   - [FromStructs] created b without sample indices, and b has a different number of rows than the
//     step. With the same number, the rows are assumed to be the step's samples, in order.
func (b *Batch) Place(step Step) (ok bool) {
	b.Epoch = step.Epoch
	b.Index = step.Index

	// Unnumbered means that Samples holds the placeholders 0, 1, 2, ... from FromStructs.
	// Clear the flag if user code has replaced them since.
	for row, sample := range b.Samples {
		b.Traits.Unnumbered = b.Traits.Unnumbered && sample == row
	}
	if b.Traits.Unnumbered {
		if len(b.Samples) != len(step.Samples) {
			// The rows cannot be identified. That is harmless if the step has no padding, or user code marked it.
			return step.Padded == 0 || b.Padded != 0
		}
		b.Samples = step.Samples
		b.Traits.Unnumbered = false
	}
	if slices.Equal(b.Samples, step.Samples) {
		b.Padded = max(b.Padded, step.Padded)
		if b.Groups == nil {
			b.Groups = step.Groups
		}
		return true
	}
	// The samples have changed. A count equal to the step's may just have been copied with it, so recompute that.
	setByUser := b.Padded != 0 && b.Padded != step.Padded
	if step.Padded == 0 || setByUser {
		return true
	}
	return b.recountPadding(step)
}

// recountPadding sets b.Padded after user code has changed the step's samples. It returns false if
// the padding rows are not all at the end.
func (b *Batch) recountPadding(step Step) (ok bool) {
	// rows holds the index in the step of each of b's rows, or -1. Indices from step.Rows() on are padding.
	rows := match.Rows(b.Samples, step.Samples)
	if slices.Contains(rows, -1) {
		return true // b has samples from elsewhere, so the step's padding does not apply
	}
	b.Padded = 0
	firstPadding := slices.IndexFunc(rows, func(row int) bool { return row >= step.Rows() })
	if firstPadding < 0 {
		return true
	}
	if slices.Min(rows[firstPadding:]) < step.Rows() {
		return false // a real row follows the padding
	}
	b.Padded = len(rows) - firstPadding
	return true
}
