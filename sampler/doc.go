// Package sampler decides which samples each rank reads, and in which order. Most programs need
// only [Distributed], which is PyTorch's DistributedSampler, and an [Order] for it, such as
// [Shuffled]. [Distributed.Batches] gives a loader its plan, and [Distributed.Cursor] and
// [Distributed.Resume] save and continue a run.
//
// # Orders and positions
//
// An Order is a function: for a seed and an epoch, it says which sample stands at each position,
// from 0 to its length. It knows nothing about ranks, and stores nothing between epochs. There is
// no set_epoch, since each call names its epoch.
//
// Distributed deals the positions to the ranks. With a global batch of G, step s has the positions
// s·G to (s+1)·G-1, however many ranks share them. So every rank can compute what the others read,
// and none has to ask.
//
// # Resuming on other ranks
//
// A [Cursor] holds the name of the order, the seed, the global batch, an epoch and a step. It holds
// no rank, and no list of samples. Take a run with a global batch of 6 that stops after 2 steps. It
// has read the positions 0 to 11, so its next step has 12 to 17:
//
//	on 2 ranks   rank 0: 12 14 16   rank 1: 13 15 17
//	on 3 ranks   rank 0: 12 15      rank 1: 13 16      rank 2: 14 17
//
// Distributed.Resume checks that the order, the seed and the tail are the same, and returns the
// step that begins at the saved position. With a global batch of 4, that is step 3. With 5, no step
// begins at position 12, and Resume fails.
//
// # Slots
//
// Dealing positions in turn gives each rank samples from all shards, so each machine would download
// everything. [Streaming] avoids that with slots. A slot is a fixed share of every global batch,
// with a sequence of samples of its own. Each rank gets neighbouring slots, and those read the same
// few shards in every epoch. On another number of ranks, the slots go to other ranks, and their
// samples stay the same. In a streaming order, a slot has one row of each step, so Resume allows
// another global batch only between epochs. In [Endless], the order for files that were never
// counted, a slot may have several rows.
//
// # Mixtures that change
//
// A [Mixture] draws from several data sets by weight, and each of those goes through the epochs of
// its own order at its own pace. If the weights or the sources change during a run, the run has a
// new [Stage], and [Staged] computes each source's position by replaying the earlier stages.
package sampler
