package batch

import "slices"

// Place gives the batch the position of the step that it was read for. If it has the step's samples,
// or some of them in their order, it also gets their padding.
//
// Pipelines and trainer/loop call it for the batches of the program's own code.
func (b *Batch) Place(step Step) {
	b.Epoch = step.Epoch
	b.Index = step.Index
	if b.Groups == nil && slices.Equal(b.Samples, step.Samples) {
		b.Groups = step.Groups
	}
	if step.Padded == 0 {
		return
	}
	kept, padded := 0, 0
	for row, sample := range step.Samples {
		if kept == len(b.Samples) || b.Samples[kept] != sample {
			continue
		}
		kept++
		if row >= step.Rows() {
			padded++
		}
	}
	if kept == len(b.Samples) && (b.Padded == 0 || b.Padded == step.Padded) { // else the program has counted
		b.Padded = padded
	}
}
