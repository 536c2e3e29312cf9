"""The Loader class: how it makes a batch, tracks its position, and resumes.

A Loader does not choose rows or read files. The reader process, a child process written in Go, does both (see _feed).
This package starts that process for the current rank, runs the user's code, and tracks the position.

An iteration is one `for batch in loader` loop, which loader.py calls a pass. A step describes one batch: its epoch,
its number and its row indices. A Stream is data whose rows are not counted in advance. It is read in lanes, which are
parallel sequences of files. docs/concepts/glossary.md defines the other terms. For a worked example, see "Slots,
lanes, stages and bookmarks" in sampler/doc.go.

Making a batch
--------------

The constructor creates a _data.source.Source, which combines the data with the user's code, and a Reader (reader.py),
which owns the reader process. Reader.sync_process looks up the rank (_running/ranks.py) and starts a process for it.
The lookup is repeated before each iteration, because programs often initialize their process group after creating the
Loader. If the rank has changed, the Reader starts a new process.

Loader._pass is the generator behind an iteration. It asks the Position for the epoch and the first batch, and then
gets the batches in one of three ways:

- Files without user code use Reader.batches. Go picks the rows of each step and writes the batch into shared memory,
  which Python wraps in arrays. Go also prefetches the start of the next epoch.
- Files with a custom sampler use Reader.read_batches. sampler.py groups the indices into steps, which are sent to Go.
- A transform, collate_rows or a map-style Dataset uses Runner.batches (runner.py). The steps come from Go
  (Reader.steps) or from the custom sampler. The main process reads, transforms and collates the rows of each step. If
  the user has asked for workers (starting.py), a worker process (see _workers) does this work.

_pass then moves the batch to its device (_batches/device.py), calls collate_fn if the data comes from files
(iteration.py), records the step in the Position, and yields the batch. The position advances only at that point, so it
never includes prefetched batches.

A Stream's own transform runs before all of this, because Go packs and batches its results: see transforming.py.

The position
------------

Position (position.py) stores the last step delivered to the training loop or, between iterations, the start of the
next iteration. state_dict returns this position along with the settings that identify the run. For example, with 1,000
rows, 4 ranks and batch_size=8, every rank has this state after 10 batches:

    {"epoch": 0, "batch": 10, "global_batch": 32, "order": "keyed/1(1000)", "seed": 0, "tail": "pad"}

Here "tail" says how the last, incomplete batch of an epoch is handled, and "order" names the sampling order.

The state lists no rank and no rows, because the sampling order is a function of the seed and the epoch. Step s covers
positions 32 * s to 32 * (s + 1) of that order, whatever the world size. Go writes the "order" string, in which it also
records the lanes and the history of changes to a mixture (its stages). Never add a key to the state:
torch.distributed.checkpoint would fail to load older checkpoints, which do not have that key.

Resuming with a different world size
------------------------------------

Python only converts the state. Loader.load_state_dict merges a list of states (states.state_for_rank) and calls
Position.load. resuming.py converts the state to Go's sampler.Cursor, and Reader.resume sends that to the reader
process, which was started with the new rank, world size and batch size.

Go decides where to resume. Pipeline.Resume (internal/engine/pipeline.go and resume.go) checks that the data matches.
sampler.Distributed.Resume (sampler/cursor.go) compares the order, seed and tail, and computes the step. The state
above has consumed 10 * 32 = 320 positions, so:

- 2 ranks with batch_size=16 resume at batch 10. The global batch size is still 32, so each later step has the same
  rows as in the original run, divided among 2 ranks.
- 2 ranks with batch_size=8 resume at batch 320 / 16 = 20. The steps differ, but no row is repeated or lost.
- 3 ranks with batch_size=8 get a ValueError, since 24 does not divide 320. The error suggests valid steps and sizes.

Changing the global batch size, as in the second case, requires an order that is independent of that size. The
orders named "streaming", such as "streaming:auto", depend on it, so they allow the change only between epochs.

The world size may change again between loading and iterating, so Position keeps the loaded state and asks Go again when
the iteration starts (Position.start). The reader process then starts at that batch without reading the earlier rows.
The ranks do not communicate, since each computes the same answer.

With gradient accumulation, the global batch spans a whole optimizer step. A state saved in the middle of an optimizer
step requires the same world size, batch size and accumulation, even for a Stream.

There are three special cases:

- A Stream can resume with any global batch size. Its state also has "bookmarks", which record the file positions of
  this rank's lanes. states.py merges the bookmarks of all ranks. If a lane's bookmark is missing, the lane still
  resumes at the right row, but has to transform its earlier rows again. bookmarks.py caches recent bookmarks in case
  the reader process dies.
- Go does not know the order of a custom sampler. OwnSampler.resume replays the sampler up to the saved batch, and
  compares a digest of its indices with the state. The world size can then change only between epochs.
- Trainer and Accelerate resume by skipping batches. counting.py reconciles their batch count with the saved state.

The other modules
-----------------

numbered.py      implements Loader.batches, which needs no position
saving.py        builds a state dict
file_checks.py   adds the fingerprint of the files to a state dict
marks.py         records in a state dict what the training loop was doing
resuming.py      finds the batch at which a state dict resumes
steps.py         validates steps, and computes the positions that seed their samples
errors.py        turns a failure of the user's code into an exception
starting.py      decides whether there are workers, and starts them
dispatcher.py    distributes steps to the workers
arguments.py     validates the constructor's arguments
accumulation.py  validates the accumulation argument
agreement.py     checks that the ranks divide the same data
advice.py        warns about valid but surprising settings
status.py        implements repr, stats and close
stepper.py       is the interface that shardfeed.write uses

The code that Loader shares with DataLoader is in _running.

Loaders are pickled in checkpoints, so the classes that a Loader refers to must keep their module, class and attribute
names: see _pickles.py.
"""
