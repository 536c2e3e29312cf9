package batch

import (
	"slices"

	"github.com/shardfeed/shardfeed/internal/rows/match"
)

// Place gives the batch the position of the step that it was read for. If it has samples of the step,
// it also gets their padding. They may be left out, repeated or reordered.
//
// Padding must be last. If it is among the other rows, all rows count, and Place returns false.
//
// If [FromStructs] has made up the samples, the rows count as those of the step, in their order. If their number
// differs, the padding is lost, and Place returns false too.
//
// Pipelines and trainer/loop call it for the batches of the program's own code.
func (b *Batch) Place(step Step) (ok bool) {
	b.Epoch = step.Epoch
	b.Index = step.Index
	for row, sample := range b.Samples { // the program may have set them since
		b.Traits.Unnumbered = b.Traits.Unnumbered && sample == row
	}
	if b.Traits.Unnumbered {
		if len(b.Samples) != len(step.Samples) {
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
	counted := b.Padded != 0 && b.Padded != step.Padded // by the program
	if step.Padded == 0 || counted {
		return true
	}
	rows := match.Rows(b.Samples, step.Samples)
	if slices.Contains(rows, -1) {
		return true
	}
	b.Padded = 0
	first := slices.IndexFunc(rows, func(row int) bool { return row >= step.Rows() })
	if first < 0 {
		return true
	}
	if slices.Min(rows[first:]) < step.Rows() {
		return false
	}
	b.Padded = len(rows) - first
	return true
}
