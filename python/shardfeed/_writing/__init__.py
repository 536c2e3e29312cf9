"""Implements shardfeed.write(), which stores arbitrary Python data as shards.

Python runs the transform and encodes the values that the transform creates. Values that it leaves unchanged are
copied from the source instead, as Arrow data. A Go process chooses the column types, writes the shards, saves the
progress and joins the parts: see cmd/shardfeed/internal/writing.

Terms
-----

- A block is a group of encoded rows that is sent to the Go process as a unit. A block is "held" if its data is
  already in the Go process, and Python has only its ID.
- A part is one process's or task's share of a write, as in the `part` argument.
- A span is a range, usually of source row indices.
- "used" counts source rows, and "rows" counts output rows: if a transform drops 4 of 64 rows, used is 64 and rows
  is 60.
- Files are "uncounted" if their row count is unknown until they are read, as with JSON Lines.
- A feature is a column type in the Hugging Face datasets library.
- A plain Dataset is a shardfeed.Dataset whose rows are not modified by a subclass.

How a row is written
--------------------

write() (write.py) validates the destination (target.py) and wraps the data in Rows (rows.py), which can produce
any range of source rows. There is a WriteSource (source.py) for each kind of data: files, arrays, tables, lists,
map-style Datasets and other iterables. If files have to be read or user code has to run, Rows uses a Loader,
through _loading/stepper.py. Unless num_workers is set, the calling process does the work of the "worker" below.

A worker calls the transform and marks the values that are unchanged from the source (_transforms/values/copies.py).
The Loader's collate function is an Encoder (encoder.py), which turns the results into a block. Each column of a
block consists of pieces (pieces.py). A piece either references a source column or contains Python-created values
of a single type. values.py converts numbers, images.py converts images, and tagged.py converts nested values. A
block covers 64 source rows, or more if they come from files and are fast to process (pace.py). job.run (job.py)
sends the blocks to the Go process in order.

The route that unchanged values take depends on the source:

- Files are read by a Go process, which keeps their rows in memory and also writes the shards. A worker sends its
  block directly to that process and returns only the block's ID. The calling process therefore never sees the
  values, and only puts the IDs in order (held.py).
- For Arrow data, a block starts with the source rows that it references (arrow.py), and is sent through a pipe
  (program.py). Without a transform, those rows make up the whole block.
- For ordinary Python objects there is nothing to copy from, so every value is encoded.

Each row is seeded with its index in the source. The output therefore does not depend on the number of workers or
parts, or on whether the write was resumed, unless the transform is stateful. The workers monitor the transform's
variables (_transforms/state_checks/stateful.py), because the transform is stateful if one keeps changing. A resumed
write without workers first transforms the stored rows again, to rebuild that state (probes.restore_state). Wherever
the rows remain split among workers, tasks or calls, write() warns.

Parts and resuming
------------------

A write saves its progress only if it uses `part`, `resume`, an executor or a transform, or if the source is files
(Rows.saves_progress). Any other write is temporary: it stores no progress records, and if two run concurrently,
the first to finish wins.

A write is a job with one or more parts, each of which covers a range of source rows. With 1,000 rows,
rows_per_shard=100 and part=(1, 4), that is range(200, 500), because parts are aligned to shard boundaries where
possible. Suppose that the process is killed after the output for 128 of those rows has been stored. With
resume=True, the Go process reports that count, and job.run continues at row 328.

In object storage, two attempts to write a part may run concurrently, and the Go package `upload` decides which one
stores each shard. If their shards differ, the loser gets Overtaken. _Attempt.finish (job.py) then resumes after
the winner's shards, even without resume=True. A temporary write cannot resume, so it raises the error. So does a
write from an iterable without a length, which cannot be read again, unless the same job has finished by then.

Rows from two different sources or transforms must never end up in one output. There are three safeguards:

- The plan and the checks (Rows.compute_identity) contain the options, the row count and hashes of the data
  (fingerprint.py, digest.py). The Go process stores them, and rejects a part or a resumed write for which they
  differ.
- The fingerprints are hashes of the user's code, its settings and the file metadata. They can change without
  affecting the output, for example after a fix for one bad row. A mismatch therefore only makes write()
  recompute all stored rows, and compare them with their checksums (segments.py).
- A probe (probes.py) is the checksum of a stored block. A resumed write recomputes some of those blocks, and
  raises ValueError on a mismatch. If they match, but a fingerprint has changed and some rows are in no segment, it
  may warn that those rows could differ. Before it continues with an unchanged transform, it computes the first block
  twice. If the two results differ, probes prove nothing, and it warns.

These hashes are stored with unfinished writes, so they must not change between releases. A job with an earlier
format version keeps none of its rows: see migrate.py.

With an executor
----------------

driver.py runs in the calling process. It divides the data into parts, stores the job, and submits one trial task
that writes nothing. It then submits a WriteTask (tasks.py) for each unfinished part, through executors.py, and
finally asks the Go process to join the parts. A task calls the same job.run, always in resume mode, so the
executor can safely run it twice. Data with a known row count is divided by row. Uncounted files are divided by
file (division.py), and each task reads its files sequentially (scanning.py).
"""

from collections.abc import Callable
from typing import Any, Protocol

# These types are defined here because the signature of write() needs them, and write() imports the other modules
# lazily.


class Future(Protocol):
    """A handle to a submitted task.

    If it also has done() and cancel(), write() reports a failure immediately and cancels the remaining tasks.
    """

    def result(self) -> Any: ...


class Executor(Protocol):
    """A task executor, such as a Dask Client or an executor from concurrent.futures, loky or submitit."""

    def submit(self, function: Callable[[Any], Any], argument: Any, /) -> Future: ...
