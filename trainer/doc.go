// Package trainer trains a model on many ranks, as PyTorch's
// DistributedDataParallel does. To write a custom training loop, use [Run], [New] and
// [DDP.Step], and [Load] for pretrained weights. Package loop provides a complete
// training loop, with evaluation and checkpoints.
//
// A [Group] connects the ranks, a [Model] computes the loss and the gradients
// of a batch, and an [Optimizer] applies the gradients. [DDP] drives the three.
// It averages gradients in buckets while the backward pass is still running.
// [Floats], [Device] and [Update] matter only if you write one of the three.
package trainer

// # How an update is made
//
// The invariant is that parameters are
// bitwise identical on all ranks. [New] (ddp.go) establishes this. It compares
// the ranks' settings, puts all values into one vector and all gradients into another,
// and broadcasts the values of rank 0. From then on, every rank applies the same sum of
// gradients to the same values.
//
// A bucket is a range of the vector of gradients that one all-reduce sums. The backward
// pass completes the last layer first, so the first bucket is at the vector's end. The
// model calls ready for each complete gradient, and the reduction (buckets.go) starts a
// bucket once it is complete and all earlier ones have started. That keeps the
// all-reduces in one order on all ranks.
//
// After the backward pass, DDP.update (update.go) all-gathers a small report from each
// rank (report.go). It has the rank's rows and loss, whether a gradient is not finite,
// and whether the rank was told to stop. Every decision is taken from these reports, so
// all ranks skip an update, fail or stop together. The reports also show whether the
// ranks have drifted apart (drift.go). Finally the optimizer runs, and one rank
// broadcasts its buffers, such as the running means of a BatchNorm.
//
// The gradient is a mean over rows, but the sums start before the number of rows is
// known. So ranks divide by the expected number, and the optimizer corrects that. Take a
// Config.GlobalBatch of 8, and an epoch's last step with 3 rows on rank 0 and 2 on rank 1.
// The ranks scale their mean gradients by 3/8 and 2/8. The reports then count 5 rows, so
// Update.Scale is 8/5, and each row weighs 1/5.
