package sampler

// A slotLayout says which slot (row of the global batch) each position of an epoch belongs to.
//
// Each full step has one position for every slot. The remaining positions form a short last step, in which
// only some slots take part. These slots are evenly spaced, so that all ranks have a share of the short step.
// They change from epoch to epoch, so that no slot gets ahead. For example, with 10 positions and 4 slots:
//
//	position          0 1 2 3   4 5 6 7   8 9
//	slot in epoch 0   0 1 2 3   0 1 2 3   0 2
//	slot in epoch 1   0 1 2 3   0 1 2 3   1 3
type slotLayout struct {
	length int // number of positions in an epoch
	slots  int
	epoch  int
}

// epochPartition returns how the epoch's samples are distributed over the batch slots. For example, 10 samples in 4
// slots are distributed as 3 2 3 2 in epoch 0.
func (l slotLayout) epochPartition() partition {
	return partition{items: l.length, parts: l.slots, round: l.epoch}
}

// shortStepPartition returns how the samples of the epoch's incomplete last batch are distributed over the batch slots.
// For example, 2 leftover samples in 4 slots are distributed as 1 0 1 0 in epoch 0.
func (l slotLayout) shortStepPartition() partition {
	return partition{items: l.length % l.slots, parts: l.slots, round: l.epoch}
}

// samplesInEpoch returns the number of samples that a slot (row of the global batch) reads in this epoch.
func (l slotLayout) samplesInEpoch(slot int) int { return l.epochPartition().size(slot) }

// samplesInEarlierEpochs returns the number of samples that a slot (row of the global batch) read before this epoch.
func (l slotLayout) samplesInEarlierEpochs(slot int) int {
	return l.epochPartition().itemsInEarlierRounds(slot)
}

// isFullStep reports whether the given step has a complete global batch.
func (l slotLayout) isFullStep(step int) bool { return l.length-step*l.slots >= l.slots }

// slotAndStep converts a position in the epoch to the slot (row of a full global batch) and training step that read it.
func (l slotLayout) slotAndStep(pos int) (slot, step int) {
	step, row := pos/l.slots, pos%l.slots
	if l.isFullStep(step) {
		return row, step
	}
	return l.shortStepPartition().partOf(row), step
}

// position returns the position in the epoch that the given batch slot reads in step. It is the inverse of slotAndStep.
func (l slotLayout) position(slot, step int) int {
	if fullSteps := l.length / l.slots; step < fullSteps {
		return step*l.slots + slot
	}
	return step*l.slots + l.shortStepPartition().itemsBefore(slot)
}

// samplesBefore returns how many of the epoch's first pos samples are read by the given batch slot.
func (l slotLayout) samplesBefore(slot, pos int) int {
	// The slot has one position in each earlier step, and possibly one in the step that contains pos.
	step := pos / l.slots
	takesPartInStep := step < l.samplesInEpoch(slot)
	if takesPartInStep && l.position(slot, step) < pos {
		return step + 1
	}
	return step
}

// locateInSlot finds the epoch and step in which a batch slot reads its k-th sample, with k counted across epochs.
// length is the epoch length, and slots is the global batch size. The epoch is returned as layout.epoch.
func locateInSlot(length, slots, slot, k int) (layout slotLayout, step int) {
	layout = slotLayout{length: length, slots: slots}
	layout.epoch = layout.epochPartition().roundOf(slot, k)
	return layout, k - layout.samplesInEarlierEpochs(slot)
}
