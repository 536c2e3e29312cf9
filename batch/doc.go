// Package batch groups samples into batches and holds their data.
//
// A [Plan] is a batch sampler: like PyTorch's BatchSampler, it splits a sequence of sample indices into batches. For
// each batch, [Plan.Epoch] yields a [Step], which lists the samples that one rank (training process) loads. Most
// programs get their Plan from sampler.Distributed.Batches and pass it to loader.New.
//
// # Loading samples
//
// To load the samples of a Step as Go values of any type, use [Slice] if they are in memory, or [Collate] to read them
// in parallel. [ReplaceBad] replaces unreadable samples. For data without indices, such as a channel, [Chunk] and
// [ChunkBy] form the batches.
//
// # Tensors
//
// A [Batch] holds the data of one Step in named columns. All columns share one buffer, called a slab, so a single call
// can copy the batch to a device. Read a column without copying it with [Batch.Column] and [View], and build a batch
// with [From].
//
// # Structs
//
// [Scan] decodes the rows of a Batch into structs, and [FromStructs] does the reverse. They are implemented in the
// files scan*.go and struct_*.go, respectively; the latter also contain the reflection code that both use.
package batch
