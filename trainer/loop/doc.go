// Package loop trains a model on many ranks: fill in a [Run], and call [Run.Train] on each rank. It runs epochs over
// shuffled data, evaluates the model, saves checkpoints and resumes from them. Besides Run, most programs need only
// [Data] for a custom dataset, and [Run.Updates] for the length of a learning rate schedule.
//
// A step processes one batch on each rank. An update is one optimizer step, which spans several steps if gradients
// are accumulated.
//
// To write a custom training loop, use [trainer.DDP], as this package does.
package loop

// # How a run resumes after it is killed
//
// Train validates the Run (prepare.go), finds the latest checkpoint (start.go), and runs the remaining steps
// (training.go). All ranks run the same number of steps, because every rank must take part in each update. A rank
// that has no samples in a step takes part with an empty batch (steps.go).
//
// A checkpoint contains the tensors and the cursor of the next step. It is saved only between updates, so it never
// needs accumulated gradients. Only rank 0 writes it, but all ranks call training.save (save.go), to compare their
// parameters and to gather their stream bookmarks.
//
// Three things happen at the end of an epoch: a checkpoint is saved, the model is evaluated, and Run.OnEpoch is
// called. The checkpoint comes first, so that no training is lost if the other two fail. A note in the checkpoint
// marks them as pending, and training.saveResult replaces that note with their result.
//
// For example, suppose that an epoch has 100 updates, and the process is killed during the first evaluation. The
// latest checkpoint is step-100. Its cursor is at the start of epoch 1, and its epoch_end note is "pending". So the
// resumed run first evaluates and calls OnEpoch for epoch 0, then adds the metric to step-100, and only then
// continues training. If it had been killed at update 101, it would find the metric and continue training
// immediately.
