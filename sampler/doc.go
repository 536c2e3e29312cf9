// Package sampler decides which samples each rank reads, and in which order. Here, rank 0 of 3 reads its share of
// 10 samples, which are reshuffled in each epoch:
//
//	d := sampler.Distributed{Order: sampler.Shuffled(10), Rank: 0, World: 3, Seed: 42}
//	for epoch := range 2 {
//		fmt.Println(slices.Collect(d.Epoch(epoch, 0))) // [1 2 0 4], then [1 3 6 2]
//	}
//
// Most programs need only [Distributed], the equivalent of PyTorch's DistributedSampler, and an [Order] such as
// [Shuffled]. [Distributed.Batches] returns the samples of each step for a loader. [Distributed.Cursor] and
// [Distributed.Resume] save and resume a run.
//
// If you are new to the code, read these three files:
//
//   - order.go defines Order, the sequence of samples in an epoch.
//   - sampler.go defines Distributed, which divides that sequence among the ranks.
//   - cursor.go saves and restores a position in it.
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
// the order of a pipeline.Stream, for files with unknown row counts, where a slot may supply several rows per step.
//
// # Mixtures that change
//
// A [Mixture] draws from several datasets by weight, and each dataset advances through the epochs of
// its own order at its own pace. If the weights or the sources change during a run, the run has a
// new [Stage], and [Staged] computes each source's position by replaying the earlier stages.
//
// # Slots, lanes, stages and bookmarks
//
// Four terms describe how rows get from files into batches when data is streamed:
//
//   - A lane is one of several parallel readers. It reads a sequence of files, one after another.
//   - A slot is a fixed part of every global batch. It always takes its rows from the same few lanes.
//   - A stage is a period of the run in which settings such as the sources and their weights stay the same.
//   - A bookmark is a lane's saved position in its files.
//
// For example, take a run over streams with seed 0, 2 ranks, and a global batch of 4 rows in 4 slots. It starts with one
// stream, which has the lanes a and b. After two steps, the run adds a second stream of equal weight, with the single
// lane c. That change starts a new stage. Below, a0 is the first row that lane a produces:
//
//	                   rank 0            rank 1
//	                   slot 0   slot 1   slot 2   slot 3
//	stage 0   step 0   a0       a1       b0       b1
//	          step 1   a2       a3       b2       b3
//	stage 1   step 2   a4       a5       c2       c3
//	          step 3   c0       c1       b4       b5
//
// Rank 0 never opens lane b, and rank 1 never opens lane a. In stage 1, each slot alternates between the two streams,
// and lanes a and b continue where they stopped. On 4 ranks, the rows would be the same, with one slot per rank.
//
// To resume at step 2, the order computes from the stages that lane a continues at a4. It cannot know where a4 is
// stored, because a stream's rows are not counted in advance. So package pipeline saves a bookmark for each lane in
// Cursor.Bookmarks. If lane a shuffles 3 rows at a time, its bookmark says which file and row the window a3 to a5
// begins at. The lane reads that window again and skips a3, instead of starting over from a0.
package sampler
