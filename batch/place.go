package batch

import "slices"

// Place gives the batch the position of the step that it was read for. If it has samples of the step,
// it also gets their padding. They may be left out, repeated or reordered.
//
// Padding must be last. If it is among the other rows, all rows count, and Place returns false.
//
// Pipelines and trainer/loop call it for the batches of the program's own code.
func (b *Batch) Place(step Step) (ok bool) {
	b.Epoch = step.Epoch
	b.Index = step.Index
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
	padding := paddingOf(b.Samples, step)
	if padding == nil && len(b.Samples) > 0 {
		return true
	}
	b.Padded = 0
	first := slices.Index(padding, true)
	if first < 0 {
		return true
	}
	if slices.Contains(padding[first:], false) {
		return false
	}
	b.Padded = len(padding) - first
	return true
}

// paddingOf reports for each sample whether it is padding in step. It returns nil if one is not in step.
func paddingOf(samples []int, step Step) []bool {
	rowsOf := map[int][]int{}
	for row, sample := range step.Samples {
		rowsOf[sample] = append(rowsOf[sample], row)
	}
	var padding []bool
	for _, sample := range samples {
		rows := rowsOf[sample]
		if rows == nil {
			return nil
		}
		padding = append(padding, rows[0] >= step.Rows())
		if len(rows) > 1 { // the step has the sample again, perhaps as padding
			rowsOf[sample] = rows[1:]
		}
	}
	return padding
}
