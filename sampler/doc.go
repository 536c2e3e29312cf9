// Package sampler decides which samples each rank reads, and in which order. Most programs need
// only [Distributed], which is PyTorch's DistributedSampler, and an [Order] for it, such as
// [Shuffled]. [Distributed.Batches] gives a loader its plan (the samples of each step), and [Distributed.Cursor] and
// [Distributed.Resume] save and continue a run.
//
// # Orders and positions
//
// An Order is a pure function: given a seed and an epoch, it maps each position, from 0 to its
// length, to a sample index. It knows nothing about ranks, and keeps no state between epochs. There is
// no set_epoch, because every call takes the epoch as an argument.
//
// Distributed divides the positions among the ranks. With global batch size G, step s covers positions
// s·G to (s+1)·G-1, regardless of the number of ranks. Every rank can therefore compute what the others
// read, without communication.
//
// # Resuming with a different world size
//
// A [Cursor] contains the name of the order, the seed, the global batch size, an epoch and a step. It
// contains no rank and no list of samples. Suppose that a run with global batch size 6 stops after 2 steps.
// It has read positions 0 to 11, so its next step covers 12 to 17:
//
//	on 2 ranks   rank 0: 12 14 16   rank 1: 13 15 17
//	on 3 ranks   rank 0: 12 15      rank 1: 13 16      rank 2: 14 17
//
// Distributed.Resume checks that the order, the seed and the [Tail] (the handling of an epoch's last,
// incomplete step) are unchanged. It returns the step that begins at the saved position. If the new global
// batch size is 4, that is step 3. If it is 5, no step begins at position 12, and Resume fails.
//
// # Slots
//
// Assigning positions round-robin gives each rank samples from all shards (data files), so every machine
// would download the whole dataset. [Streaming] avoids that with slots. A slot is a fixed row of the global
// batch: slot 0 is the first row of every step, slot 1 the second, and so on. Each slot has its own sequence
// of samples, which come from the same few shards in every epoch. Each rank reads a contiguous range of slots.
//
// If the world size changes, the slots are reassigned to the ranks, but their samples stay the same.
// The global batch size is the number of slots, so it can only change between epochs. The exception is
// [Endless], the order for files with unknown row counts, where a slot may supply several rows per step.
//
// # Mixtures that change
//
// A [Mixture] draws from several datasets by weight, and each dataset advances through the epochs of
// its own order at its own pace. If the weights or the sources change during a run, the run has a
// new [Stage], and [Staged] computes each source's position by replaying the earlier stages.
package sampler
