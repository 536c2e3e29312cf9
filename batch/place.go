package batch

import (
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/intmath"
	"github.com/shardfeed/shardfeed/internal/rows/match"
)

// Place copies the epoch, index and padding count from step to b, which was read for that step.
// Pipelines and trainer/loop call it on the batches that user code returns.
//
// User code may have dropped, repeated or reordered the step's samples, so Place works out which of
// b's rows are padding (see Step.Padded). It returns false if it cannot mark the padding, which would
// then count as real data. This happens in two cases:
//
//   - The padding rows are no longer at the end of the batch.
//   - [FromStructs] created b without sample indices, and b has a different number of rows than the
//     step. With the same number, the rows are assumed to be the step's samples, in order.
//
// The padding may be a copy of a real sample of the same step. If user code repeats that sample, Place
// divides its rows in proportion. So code that repeats rows must keep the padding rows, and treat them
// like the others: a sample that is real once and padding once, and then occurs twice, counts once.
// If the count is no multiple of the step's, as with three such rows, Place assumes that the padding
// was dropped. In either case, code that sets Padded to a new value other than 0 is trusted.
//
// If the samples have changed and Groups has not, Place adjusts Groups, or clears it if the rows are no
// longer in the order of their groups.
func (b *Batch) Place(step Step) (ok bool) {
	b.Epoch = step.Epoch
	b.Index = step.Index
	ok = b.placePadding(step)
	if hasStaleGroups := slices.Equal(b.Groups, step.Groups) && !slices.Equal(b.Samples, step.Samples); hasStaleGroups && b.Groups != nil {
		b.Groups = regroup(b.Samples, step)
	}
	return ok
}

// regroup returns the bounds of the groups of step that remain in samples, or nil if the groups are no longer in order.
func regroup(samples []int, step Step) []int {
	stepRows := match.Rows(samples, step.Samples)
	if slices.Contains(stepRows, -1) { // the samples were renumbered, so only their number says anything
		if len(samples) == len(step.Samples) {
			return step.Groups
		}
		return nil
	}
	var bounds []int
	previous := -1
	for row, stepRow := range stepRows {
		group, _ := slices.BinarySearch(step.Groups, stepRow+1)
		if group < previous {
			return nil
		}
		if group > previous {
			bounds, previous = append(bounds, row), group
		}
	}
	return append(bounds, len(samples))
}

// placePadding sets b.Padded, and reports whether it could mark the padding.
func (b *Batch) placePadding(step Step) (ok bool) {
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
	inStep, realInStep, inBatch := countSamples(step.Samples), countSamples(step.Samples[:step.Rows()]), countSamples(b.Samples)
	realLeft := make(map[int]int, len(inBatch)) // the first occurrences of a sample are the real ones
	for sample, n := range inBatch {
		if inStep[sample] == 0 {
			return true // b has samples from elsewhere, so the step's padding does not apply
		}
		realLeft[sample] = realOccurrences(n, realInStep[sample], inStep[sample])
	}
	b.Padded = 0
	padded := 0
	for _, sample := range b.Samples {
		if realLeft[sample]--; realLeft[sample] < 0 {
			padded++
		} else if padded > 0 {
			return false
		}
	}
	b.Padded = padded
	return true
}

// realOccurrences returns how many of a sample's rows are real, if user code has turned its rows in a step into after
// rows. The step had before rows of the sample, of which realBefore were not padding.
func realOccurrences(after, realBefore, before int) int {
	switch {
	case after <= before || realBefore == 0:
		return min(after, realBefore)
	case after%before != 0 && after%realBefore == 0: // only the real rows can have been repeated
		return after
	}
	return intmath.CeilDiv(after*realBefore, before)
}

func countSamples(samples []int) map[int]int {
	counts := make(map[int]int, len(samples))
	for _, sample := range samples {
		counts[sample]++
	}
	return counts
}
