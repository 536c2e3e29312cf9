package ordering

// A SlotLayout says which slot (row of the global batch) each position of an epoch belongs to.
//
// Each full step has one position for every slot. The remaining positions form a short last step, in which
// only some slots take part. These slots are evenly spaced, so that all ranks have a share of the short step.
// They change from epoch to epoch, so that no slot gets ahead. For example, with 10 positions and 4 slots:
//
//	position          0 1 2 3   4 5 6 7   8 9
//	slot in epoch 0   0 1 2 3   0 1 2 3   0 2
//	slot in epoch 1   0 1 2 3   0 1 2 3   1 3
type SlotLayout struct {
	Length int // number of positions in an epoch
	Slots  int
	Epoch  int
}

// EpochPartition returns how the epoch's samples are distributed over the batch slots. For example, 10 samples in 4
// slots are distributed as 3 2 3 2 in epoch 0.
func (l SlotLayout) EpochPartition() Partition {
	return Partition{Items: l.Length, Parts: l.Slots, Round: l.Epoch}
}

// ShortStepPartition returns how the samples of the epoch's incomplete last batch are distributed over the batch slots.
// For example, 2 leftover samples in 4 slots are distributed as 1 0 1 0 in epoch 0.
func (l SlotLayout) ShortStepPartition() Partition {
	return Partition{Items: l.Length % l.Slots, Parts: l.Slots, Round: l.Epoch}
}

// SamplesInEpoch returns the number of samples that a slot (row of the global batch) reads in this epoch.
func (l SlotLayout) SamplesInEpoch(slot int) int { return l.EpochPartition().Size(slot) }

// SamplesInEarlierEpochs returns the number of samples that a slot (row of the global batch) read before this epoch.
func (l SlotLayout) SamplesInEarlierEpochs(slot int) int {
	return l.EpochPartition().ItemsInEarlierRounds(slot)
}

// IsFullStep reports whether the given step has a complete global batch.
func (l SlotLayout) IsFullStep(step int) bool { return l.Length-step*l.Slots >= l.Slots }

// SlotAndStep converts a position in the epoch to the slot (row of a full global batch) and training step that read it.
func (l SlotLayout) SlotAndStep(pos int) (slot, step int) {
	step, row := pos/l.Slots, pos%l.Slots
	if l.IsFullStep(step) {
		return row, step
	}
	return l.ShortStepPartition().PartOf(row), step
}

// Position returns the position in the epoch that the given batch slot reads in step. It is the inverse of SlotAndStep.
func (l SlotLayout) Position(slot, step int) int {
	if fullSteps := l.Length / l.Slots; step < fullSteps {
		return step*l.Slots + slot
	}
	return step*l.Slots + l.ShortStepPartition().ItemsBefore(slot)
}

// SamplesBefore returns how many of the epoch's first pos samples are read by the given batch slot.
func (l SlotLayout) SamplesBefore(slot, pos int) int {
	// The slot has one position in each earlier step, and possibly one in the step that contains pos.
	step := pos / l.Slots
	takesPartInStep := step < l.SamplesInEpoch(slot)
	if takesPartInStep && l.Position(slot, step) < pos {
		return step + 1
	}
	return step
}

// LocateInSlot finds the epoch and step in which a batch slot reads its k-th sample, with k counted across epochs.
// length is the epoch length, and slots is the global batch size. The epoch is returned as layout.Epoch.
func LocateInSlot(length, slots, slot, k int) (layout SlotLayout, step int) {
	layout = SlotLayout{Length: length, Slots: slots}
	layout.Epoch = layout.EpochPartition().roundOf(slot, k)
	return layout, k - layout.SamplesInEarlierEpochs(slot)
}
