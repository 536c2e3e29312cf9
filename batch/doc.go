// Package batch converts between Go values and batches of training data. [Scan] decodes the rows of
// a [Batch] into structs, and [FromStructs] does the reverse. For tensors, read a column without copying it
// with [Batch.Column] and [View], and build a batch with [From]. To load values of any other type, use
// [Slice] if they are in memory, or [Collate] to read them in parallel.
//
// A [Plan] groups a sequence of samples into steps, as PyTorch's BatchSampler does. Most programs get
// their plan from sampler.Distributed.Batches. A [Step] lists the samples that one rank (training process)
// reads at a time. A Batch holds their data. All its columns share one buffer, called a slab, so a single
// call can copy the batch to a device.
package batch
