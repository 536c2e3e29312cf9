// Package loop trains a model on many ranks: fill in a [Run], and call [Run.Train]
// on each rank. It runs epochs over shuffled data, evaluates the model, saves
// checkpoints and resumes from them. Besides Run, most programs need only [Data]
// for their own samples, and [Run.Updates] for the length of a schedule.
//
// To write a custom training loop, use [trainer.DDP], as this package does.
package loop

// # How a run resumes after it is killed
//
// Train checks the Run (prepare.go),
// finds the newest checkpoint (start.go), and makes the remaining steps (training.go). All
// ranks make the same number of steps, since each update needs them all. A rank that has no samples
// in a step takes part with an empty batch (steps.go).
//
// A checkpoint has the tensors, and the cursor of the next step. It is saved only between
// updates, so it never needs accumulated gradients. Only rank 0 writes it, but all ranks
// call training.save (save.go), to compare their parameters and to gather the bookmarks
// of streams.
//
// The end of an epoch has three parts: the checkpoint, the evaluation, and Run.OnEpoch.
// The checkpoint comes first, so that a failure of the others loses no training. It has
// a note that they are pending, and training.saveResult replaces that note by their result.
//
// Take epochs of 100 updates, and a kill during the first evaluation. The newest
// checkpoint is step-100. Its cursor is at the start of epoch 1, and its note epoch_end is
// "pending". So the resumed run first evaluates and calls OnEpoch for epoch 0, then adds
// the metric to step-100, and only then continues training. If it had been killed at update
// 101, it would find the metric and continue training immediately.
