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

	// Without sample indices, FromStructs fills Samples with the placeholders 0, 1, 2, ..., and sets Unnumbered.
	if b.Traits.Unnumbered {
		switch {
		case !isIdentitySequence(b.Samples): // user code has filled in the indices since then, so keep them
		case len(b.Samples) == len(step.Samples):
			b.Samples = step.Samples
		default: // the rows cannot be identified, so neither can the padding
			nothingToMark := step.Padded == 0
			markedByUser := b.Padded != 0
			return nothingToMark || markedByUser
		}
		b.Traits.Unnumbered = false
	}
	if slices.Equal(b.Samples, step.Samples) { // the usual case: the step's padding and row groups still apply
		b.Padded = max(b.Padded, step.Padded) // user code may have marked more rows as padding
		if b.Groups == nil {
			b.Groups = step.Groups
		}
		return true
	}
	// User code has changed the samples. Trust b.Padded only if it differs from step.Padded, because
	// an equal count may just have been copied from the step.
	setByUser := b.Padded != 0 && b.Padded != step.Padded
	if step.Padded == 0 || setByUser {
		return true
	}
	return b.recountPadding(step)
}

// isIdentitySequence reports whether samples[i] == i for all i.
func isIdentitySequence(samples []int) bool {
	for row, sample := range samples {
		if sample != row {
			return false
		}
	}
	return true
}

// recountPadding recomputes b.Padded, the number of trailing padding rows, after user code has dropped, repeated or
// reordered the samples listed in step. It returns false if the padding rows are no longer all at the end.
func (b *Batch) recountPadding(step Step) (ok bool) {
	stepRows := match.Rows(b.Samples, step.Samples) // for each of b's rows, its index in step.Samples, or -1
	if slices.Contains(stepRows, -1) {
		return true // b has samples from elsewhere, so the step's padding does not apply
	}
	isReal := func(stepRow int) bool { return stepRow < step.Rows() } // Rows excludes the padding
	isPadding := func(stepRow int) bool { return !isReal(stepRow) }
	b.Padded = 0
	firstPadding := slices.IndexFunc(stepRows, isPadding)
	if firstPadding < 0 {
		return true
	}
	if slices.ContainsFunc(stepRows[firstPadding:], isReal) {
		return false
	}
	b.Padded = len(stepRows) - firstPadding
	return true
}
