// Package trainer trains a model on many ranks, as PyTorch's DistributedDataParallel does. To write a custom training
// loop, use [Run], [New] and [DDP.Step], and [Load] for pretrained weights. Package loop provides a complete training
// loop, with evaluation and checkpoints.
//
// A [Group] connects the ranks, a [Model] computes the loss and the gradients of a batch, and an [Optimizer] applies
// the gradients. [DDP] drives the three. It averages gradients in buckets while the backward pass is still running.
// [Floats], [Device] and [Update] matter only if you implement one of the three.
//
// A step computes the gradients of one batch on each rank. An update is one optimizer step, which applies the
// gradients of one or more steps. A bucket is a group of gradients that a single all-reduce sums.
package trainer

// # How an update is made
//
// The invariant is that parameters are bitwise identical on all ranks. [New] (ddp.go) establishes this. It compares
// the ranks' settings, puts all values into one vector and all gradients into another, and broadcasts rank 0's
// values. From then on, every rank applies the same summed gradients to the same values.
//
// A bucket is a range of the gradient vector that one all-reduce sums. The backward pass completes the last layer
// first, so the first bucket is at the end of the vector. The model calls ready for each complete gradient, and the
// reducer (buckets.go) starts a bucket once it is complete and all earlier buckets have started. That keeps the
// all-reduces in the same order on all ranks.
//
// After the backward pass, DDP.update (update.go) all-gathers a small report from each rank (report.go). A report
// contains the rank's row count and loss, whether any gradient is NaN or infinite, and whether the rank was asked to
// stop. Every decision is based on these reports, so all ranks skip an update, fail or stop together. The reports
// also reveal whether the ranks have diverged (drift.go). Finally the optimizer runs, and one rank broadcasts its
// buffers, such as the running means of a BatchNorm.
//
// The gradient is a mean over rows, but the all-reduces start before the total number of rows is known. So ranks
// divide by the expected number, and the optimizer applies a correction. For example, suppose that Config.GlobalBatch
// is 8, and an epoch's last step has 3 rows on rank 0 and 2 on rank 1. The ranks scale their mean gradients by 3/8
// and 2/8. The reports then count 5 rows, so Update.Scale is 8/5, and each row has a weight of 1/5.
